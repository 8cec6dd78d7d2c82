package gcsstore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptrace"
	"sync/atomic"
	"time"

	"cloud.google.com/go/storage"

	"github.com/nines-go/nines/filestore"
	"github.com/nines-go/nines/filestore/internal/transfer"
)

// maxRaces limits how often Get starts again because the object was replaced.
const maxRaces = 100

// stallTimeout is how long a download may make no progress. Tests lower it.
var stallTimeout = 30 * time.Second

func (d *driver) Get(ctx context.Context, key string, opts *filestore.GetOptions) (io.ReadCloser, filestore.Object, error) {
	opts = cmp.Or(opts, &filestore.GetOptions{})

	return transfer.Download(ctx, stallTimeout, func(ctx context.Context) (io.ReadCloser, filestore.Object, error) {
		return d.get(ctx, key, opts)
	})
}

// get makes two requests, because the SDK's reader lacks some attributes. The second names the
// generation that the first found.
func (d *driver) get(ctx context.Context, key string, opts *filestore.GetOptions) (io.ReadCloser, filestore.Object, error) {
	for range maxRaces {
		attrs, err := d.bucket.Object(key).Attrs(ctx)
		if err != nil {
			return nil, filestore.Object{}, translate(ctx, err)
		}

		length := attrs.Size - opts.Offset
		if length <= 0 {
			return http.NoBody, object(attrs), nil
		}
		if 0 < opts.Length && opts.Length < length {
			length = opts.Length
		} else {
			length = -1 // Without a range, the SDK checks the CRC of a whole object.
		}

		r, err := download(ctx, d.bucket.Object(key).Generation(attrs.Generation), opts.Offset, length)
		if !errors.Is(err, storage.ErrObjectNotExist) {
			return r, object(attrs), translate(ctx, err)
		}
	}
	return nil, filestore.Object{}, fmt.Errorf("%w: the object keeps being replaced", filestore.ErrBusy)
}

// body is a download that fails when it is cut, so that the Store resumes it. The SDK would send a
// new request by itself, and then skip bytes of an object whose encoding is gzip.
type body struct {
	r      *storage.Reader
	cancel context.CancelFunc
	opened atomic.Bool // the first response has arrived
	cut    atomic.Bool // the SDK has begun another request since
}

// download opens length bytes from offset, or the rest of the object if length is -1. It fails if
// the response has other bytes than the stored ones.
func download(ctx context.Context, o *storage.ObjectHandle, offset, length int64) (_ io.ReadCloser, err error) {
	b := &body{}
	ctx, b.cancel = context.WithCancel(ctx)
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GetConn: func(string) {
		if b.opened.Load() {
			b.cut.Store(true)
			b.cancel()
		}
	}})

	// Without ReadCompressed, the server unpacks gzip and ignores the range.
	if b.r, err = o.ReadCompressed(true).NewRangeReader(ctx, offset, length); err != nil {
		b.cancel()
		return nil, err
	}

	b.opened.Store(true)
	otherRange := b.r.Attrs.StartOffset != offset || (length > 0 && b.r.Remain() != length)
	if b.r.Attrs.Decompressed || otherRange {
		b.Close()
		return nil, errors.New("the response has other bytes than the stored ones that were asked for: " +
			"check that no proxy changes it")
	}
	return b, nil
}

func (b *body) Read(p []byte) (int, error) {
	n, err := b.r.Read(p)
	if b.cut.Load() {
		return 0, io.ErrUnexpectedEOF
	}

	if err != nil && err != io.EOF && b.r.Remain() == 0 { // Only the CRC is checked at the end.
		err = fmt.Errorf("%w: %w", filestore.ErrCorrupt, err)
	}
	return n, err
}

func (b *body) Close() error {
	defer b.cancel()
	return b.r.Close()
}
