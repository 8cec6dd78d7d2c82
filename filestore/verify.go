package filestore

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"time"
)

// Verify reads every object and compares it with its recorded size and SHA-256, to find files that
// were damaged or changed by another program. In the result, Copied counts intact objects and
// Skipped those without a checksum. NoVerify and DryRun have no effect.
//
// Verify continues after a failure. Its error names up to 100 files, and CopyProgress.Failed
// counts all. The error wraps ErrCorrupt for damaged objects, and other causes for files that
// cannot be listed or read.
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
		return false, fmt.Errorf("%w: read %d bytes instead of %d", ErrCorrupt, n, o.Size)
	case o.SHA256 != nil && !bytes.Equal(o.SHA256, h.Sum(nil)):
		return false, fmt.Errorf("%w: its checksum is %x instead of %x", ErrCorrupt, h.Sum(nil), o.SHA256)
	}
	return o.SHA256 != nil, nil
}
