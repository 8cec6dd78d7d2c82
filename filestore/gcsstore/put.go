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

const chunkSize = 8 << 20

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
	mayRetry := limitedRetries()
	target = target.Retryer(storage.WithErrorFunc(func(err error) bool {
		if closing.Load() {
			note(attempts, err)
		}
		return mayRetry(err)
	}))

	writing, abandon := context.WithCancel(ctx)
	defer abandon()
	w := target.NewWriter(writing)
	// The metadata is sent first, so it has the checksum of larger content only if that is given.
	sum := opts.SHA256
	w.ChunkSize = chunkSize
	if ended {
		sum = c.Sum()
		w.ChunkSize = head.Len() + 1 // one request, and no larger buffer than it needs
		w.CRC32C, w.SendCRC32C = crc32.Checksum(head.Bytes(), crc32.MakeTable(crc32.Castagnoli)), true
	}
	w.Metadata = metadata(opts, sum, id)
	w.ContentType = cmp.Or(opts.ContentType, untyped) // The SDK would guess one.
	w.CacheControl, w.ContentDisposition = opts.CacheControl, opts.ContentDisposition
	w.ContentEncoding, w.ContentLanguage = opts.ContentEncoding, opts.ContentLanguage
	if _, err = io.Copy(w, io.MultiReader(&head, c)); err == nil {
		closing.Store(true)
		err = w.Close()
	} else if err == c.Err {
		return nil, err
	}
	return w.Attrs(), translate(ctx, err)
}

// limitedRetries returns a rule that allows maxAttempts failures in a row. The SDK does not apply
// its own limit to an upload.
func limitedRetries() func(error) bool {
	failures := 0
	return func(err error) bool {
		if failures++; err == nil {
			failures = 0
		}
		return failures < maxAttempts && storage.ShouldRetry(err)
	}
}
