package gcsstore

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"hash/crc32"
	"io"
	"io/fs"
	"strconv"
	"sync/atomic"

	"cloud.google.com/go/storage"

	"github.com/nines-go/nines/filestore"
	"github.com/nines-go/nines/filestore/internal/attempt"
	"github.com/nines-go/nines/filestore/internal/expect"
)

// chunkSize is the most bytes that one request of an upload carries.
const chunkSize = 8 << 20

// Put uploads the content. IfMatch names a generation.
func (d *driver) Put(ctx context.Context, key string, r io.Reader, opts *filestore.PutOptions) (filestore.Object, error) {
	opts = cmp.Or(opts, &filestore.PutOptions{})

	target := d.bucket.Object(key)
	if opts.IfAbsent {
		target = target.If(storage.Conditions{DoesNotExist: true})
	} else if opts.IfMatch != "" {
		generation, err := strconv.ParseInt(opts.IfMatch, 10, 64)
		if err != nil || generation <= 0 {
			return filestore.Object{}, filestore.ErrPrecondition
		}
		target = target.If(storage.Conditions{GenerationMatch: generation})
	}

	var attempts attempt.Log
	id := rand.Text()
	attrs, err := upload(ctx, target, r, opts, id, &attempts)
	if err == nil {
		return object(attrs), nil
	}

	conditional := opts.IfAbsent || opts.IfMatch != ""
	refused := errors.Is(err, filestore.ErrPrecondition)
	doubtful := attempts.InDoubt() && attempt.IsRefusal(err)
	if maybeOwnWrite := refused || doubtful; !conditional || !maybeOwnWrite {
		return filestore.Object{}, err
	}

	// The SDK repeats a request whose response was lost, so a Put can conflict with itself.
	attrs, lookupErr := d.bucket.Object(key).Attrs(ctx)
	found := attempt.Lookup{Err: translate(ctx, lookupErr)}
	if lookupErr == nil {
		if attrs.Metadata[metaPut] == id {
			return object(attrs), nil
		}
		found.Version = object(attrs).Version
	}

	if refused && opts.IfAbsent {
		err = fs.ErrExist
	}
	return filestore.Object{}, attempts.Resolve(ctx, opts, err, found)
}

// upload writes an object, which becomes visible only after r has ended without an error.
func upload(
	ctx context.Context, target *storage.ObjectHandle, r io.Reader, opts *filestore.PutOptions,
	id string, attempts *attempt.Log,
) (*storage.ObjectAttrs, error) {
	var head bytes.Buffer
	c := expect.NewReader(r, opts)
	ended, err := c.Next(&head, chunkSize)
	if err != nil {
		return nil, err
	}

	var closing atomic.Bool // No request can complete the upload before the writer is closed.
	var retries retryLimit
	target = target.Retryer(storage.WithErrorFunc(func(err error) bool {
		if closing.Load() {
			noteAttempt(attempts, err)
		}
		return retries.allow(err)
	}))

	writing, abandon := context.WithCancel(ctx)
	defer abandon()
	w := target.NewWriter(writing)
	w.ProgressFunc = func(int64) { retries.reset() } // Newer SDKs pass no success to the rule.

	// The metadata is sent first, so it has the checksum of larger content only if that is given.
	sum := opts.SHA256
	w.ChunkSize = chunkSize
	if ended {
		sum = c.Sum()
		w.ChunkSize = head.Len() + 1 // one request, and no larger buffer than it needs
		w.CRC32C = crc32.Checksum(head.Bytes(), crc32.MakeTable(crc32.Castagnoli))
		w.SendCRC32C = true
	}

	w.Metadata = metadata(opts, sum, id)
	w.ContentType = cmp.Or(opts.ContentType, untyped) // The SDK would guess one.
	w.CacheControl = opts.CacheControl
	w.ContentDisposition = opts.ContentDisposition
	w.ContentEncoding = opts.ContentEncoding
	w.ContentLanguage = opts.ContentLanguage

	// After a failure of the source, the writer is not closed, and abandon discards the upload.
	if _, err = io.Copy(w, io.MultiReader(&head, c)); err == nil {
		closing.Store(true)
		err = w.Close()
		noteAttempt(attempts, err) // Newer SDKs do not pass the last permitted attempt to the rule.
	} else if err == c.Err {
		return nil, err
	}
	return w.Attrs(), translate(ctx, err)
}

// A retryLimit allows maxAttempts failures in a row. Before version 1.71.1, the SDK does not apply
// its own limit to an upload. The SDK calls both methods from the one goroutine of the upload.
type retryLimit struct{ failures int }

func (l *retryLimit) reset() { l.failures = 0 }

// allow reports whether to repeat an attempt that has ended with err.
func (l *retryLimit) allow(err error) bool {
	if err == nil {
		l.reset()
		return false
	}

	l.failures++
	return l.failures < maxAttempts && storage.ShouldRetry(err)
}
