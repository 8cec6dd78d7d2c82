package filestore

import (
	"context"
	"fmt"
	"io"
	"time"
)

// Verify reads every object and compares it with its recorded size and SHA-256, to find files that
// were damaged or changed by another program. In the result, Copied counts intact objects and
// Skipped those without a checksum. NoVerify, DryRun, Delete and Reread have no effect. To compare
// two stores in both directions, call Copy with DryRun.
//
// Verify continues after a failure. Its error names up to 100 files, and CopyProgress.Failed
// counts all. The error wraps ErrCorrupt for damaged objects, and other causes for files that
// cannot be listed or read.
func Verify(ctx context.Context, s *Store, opts *CopyOptions) (CopyProgress, error) {
	if opts == nil {
		opts = &CopyOptions{}
	}

	c := &copyJob{from: s, opts: *opts, began: time.Now(), verify: true}
	if err := c.check(); err != nil {
		return CopyProgress{}, fmt.Errorf("filestore: verify: %w", err)
	}
	return c.run(ctx)
}

// verb returns the name of the call for error messages.
func (c *copyJob) verb() string {
	if c.verify {
		return "verify"
	}
	return "copy"
}

// verifyObject copies an object to sink and returns ErrCorrupt if it differs from its recorded size
// or checksum. It returns false and no error if the object has no checksum.
func (c *copyJob) verifyObject(ctx context.Context, key string, sink io.Writer) (bool, error) {
	r, o, err := c.from.Get(ctx, key, nil)
	if err != nil {
		return false, err
	}
	defer r.Close()

	_, err = io.Copy(sink, newCheckedReader(r, o))
	return err == nil && o.expectedSHA256() != nil, err
}
