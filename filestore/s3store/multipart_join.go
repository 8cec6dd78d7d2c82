package s3store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/minio/minio-go/v7"

	"github.com/nines-go/nines/filestore"
)

const joinsInFlight = 8 // requests of one JoinParts or EraseParts

func (d *driver) PartLimits() filestore.PartLimits {
	limits := filestore.PartLimits{
		MinPart:   minPart,
		MaxPart:   maxPart,
		MaxObject: min(int64(d.cfg.maxParts)*maxPart, 5<<40),
	}
	// With CRC32C, the probe's upload names that algorithm, which some servers refuse to copy into.
	if d.canCopyParts.Load() || (d.cfg.Checksum == "crc32c" && d.canCopy.Load()) {
		limits.MaxParts = d.cfg.maxParts
	}
	return limits
}

// JoinParts copies each part into a multipart upload. Parts are not sent to an open upload in the
// first place, because S3 fixes the metadata, and so the SHA-256, when an upload begins, and cannot
// read its parts before it ends.
func (d *driver) JoinParts(ctx context.Context, key string, parts []filestore.Object, opts *filestore.PutOptions, beforeCommit func() error) (filestore.Object, error) {
	if opts == nil {
		opts = &filestore.PutOptions{}
		for _, part := range parts {
			opts.Size += part.Size
		}
	}

	if err := d.keys.await(ctx); err != nil {
		return filestore.Object{}, err
	}
	if d.server().ignoresOnParts(opts) {
		return filestore.Object{}, fmt.Errorf("a condition on joined parts: %w by this server", errors.ErrUnsupported)
	}

	// The upload names no checksum algorithm, because the client does not return the checksums of
	// copied parts, which S3 would then require.
	u := &upload{d: d, key: key, marker: d.putMarker(key, newID()), opts: opts}
	begin := d.putOptions(key, opts, opts.SHA256)
	begin.UserMetadata[metaPut] = u.marker
	var err error
	if u.id, err = d.core.NewMultipartUpload(ctx, d.cfg.Bucket, d.key(key), begin); err != nil {
		return filestore.Object{}, d.translateError(ctx, err)
	}

	o, err := u.join(ctx, parts, beforeCommit)
	if err != nil {
		u.abort(ctx)
	}
	return o, err
}

// join copies the parts into the upload and completes it.
func (u *upload) join(ctx context.Context, parts []filestore.Object, beforeCommit func() error) (o filestore.Object, err error) {
	u.parts = make([]minio.CompletePart, len(parts))
	err = inParallel(len(parts), func(i int) (err error) {
		u.parts[i], err = u.joinPart(ctx, parts[i], i+1)
		return err
	})
	if err == nil {
		err = u.d.guard(ctx, u.key, u.opts)
	}
	if err == nil && beforeCommit != nil {
		err = beforeCommit()
	}
	if err != nil {
		return o, err
	}

	info, err := u.commit(ctx)
	if c := errorCode(err); c == "EntityTooSmall" || c == "InvalidPart" {
		// The server has other rules for parts.
		err = fmt.Errorf("joining these parts: %w: %v", errors.ErrUnsupported, err)
	}

	if err != nil {
		return u.resolveFailedCommit(ctx, err)
	}
	return writtenObject(u.key, info, u.opts.Size, u.opts.SHA256, u.opts), nil
}

// resolveFailedCommit is resolveFailedWrite for a multipart upload. versitygw fails one with status
// 500 if its key is a folder, which no retry changes.
func (u *upload) resolveFailedCommit(ctx context.Context, err error) (filestore.Object, error) {
	d := u.d
	if f := d.server(); errorCode(err) == "InternalError" && !f.flat && !f.hidesBelow && !f.realFolders {
		if found, _ := d.hasObjects(ctx, d.key(u.key)+"/"); found {
			return filestore.Object{}, fmt.Errorf("%w: there are objects below it", filestore.ErrInvalidKey)
		}
	}
	return d.resolveFailedWrite(ctx, u.key, u.marker, u.opts, &u.commits, err)
}

// joinPart copies the whole object from into the part with the given number.
func (u *upload) joinPart(ctx context.Context, from filestore.Object, number int) (minio.CompletePart, error) {
	d := u.d
	part, err := d.slow.CopyObjectPart(ctx, d.cfg.Bucket, d.key(from.Key), d.cfg.Bucket, d.key(u.key),
		u.id, number, 0, -1, map[string]string{"x-amz-copy-source-if-match": from.Version})
	if err == nil {
		part.ETag = strings.Trim(part.ETag, `"`)
		return part, nil
	}

	// Servers report a missing or replaced source in different ways.
	switch now, statErr := d.Stat(ctx, from.Key); {
	case errors.Is(statErr, fs.ErrNotExist):
		return part, fmt.Errorf("the part %q: %w", from.Key, statErr)
	case statErr == nil && now.Version != from.Version:
		return part, fmt.Errorf("%w: the part %q has been replaced", filestore.ErrCorrupt, from.Key)
	case d.cannotCopyParts(err):
		return part, fmt.Errorf("copying a part: %w: %v", errors.ErrUnsupported, err)
	}
	return part, d.translateError(ctx, err)
}

// EraseParts deletes the current version of each object, which leaves no delete marker. It stops at
// the first refusal, which a policy or Object Lock can cause.
func (d *driver) EraseParts(ctx context.Context, prefix string) error {
	if !d.versioned.Load() {
		return nil
	}

	var keys []string
	for o, err := range d.List(ctx, prefix, "") {
		if err != nil {
			return err
		}
		keys = append(keys, o.Key)
	}

	err := inParallel(len(keys), func(i int) error {
		info, err := d.head(ctx, keys[i])
		if err == nil && info.VersionID != "" {
			err = d.core.RemoveObject(ctx, d.cfg.Bucket, info.Key, minio.RemoveObjectOptions{VersionID: info.VersionID})
		}
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		return err
	})
	if isRefusal(err) {
		return nil
	}
	return d.translateError(ctx, err)
}

// inParallel calls fn for 0 to n-1. It starts no further call once one has failed.
func inParallel(n int, fn func(i int) error) error {
	var next atomic.Int64
	var wg sync.WaitGroup
	errs := make([]error, min(n, joinsInFlight))

	for w := range errs {
		wg.Go(func() {
			for i := int(next.Add(1)) - 1; i < n; i = int(next.Add(1)) - 1 {
				errs[w] = fn(i)
				if errs[w] != nil {
					next.Store(int64(n))
				}
			}
		})
	}
	wg.Wait()
	return cmp.Or(errs...)
}
