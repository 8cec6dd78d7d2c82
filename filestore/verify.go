package filestore

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"time"
)

// Verify reads every object of a store and compares it with the size and the SHA-256 that were kept of it: to find what a disk has lost, or
// somebody changed by other means. Of CopyProgress, Copied counts those that are whole and Skipped those of which no sum is kept. Of opts it takes
// Prefix, Workers and Progress.
//
// A damaged object does not end it; the error tells of up to 100 of them, each with its key and ErrCorrupt, and CopyProgress.Failed of all.
// Files that List omits and objects that cannot be read fail too, each with its own cause.
func Verify(ctx context.Context, s *Store, opts *CopyOptions) (CopyProgress, error) {
	if opts == nil {
		opts = &CopyOptions{}
	}
	c := &copying{from: s, opts: *opts, began: time.Now(), verify: true}
	if err := c.check(); err != nil {
		return CopyProgress{}, fmt.Errorf("filestore: verify: %w", err)
	}
	return c.run(ctx)
}

func (c *copying) verb() string {
	if c.verify {
		return "verify"
	}
	return "copy"
}

// whole reports whether an object is what was stored; false without an error where no sum is kept.
func (c *copying) whole(ctx context.Context, key string, seen *streamed) (bool, error) {
	r, o, err := c.from.Get(ctx, key, nil)
	if err != nil {
		return false, err
	}
	defer r.Close()
	if o.SHA256 == nil {
		o.SHA256 = o.RecordedSHA256
	}
	h := sha256.New()
	n, err := io.Copy(io.MultiWriter(h, seen), r)
	switch {
	case err != nil:
		return false, err
	case n != o.Size:
		return false, fmt.Errorf("%w: %d bytes came instead of %d", ErrCorrupt, n, o.Size)
	case o.SHA256 != nil && !bytes.Equal(o.SHA256, h.Sum(nil)):
		return false, fmt.Errorf("%w: its sum is %x instead of %x", ErrCorrupt, h.Sum(nil), o.SHA256)
	}
	return o.SHA256 != nil, nil
}
