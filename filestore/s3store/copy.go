package s3store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"strings"
	"sync"
	"time"

	"github.com/minio/minio-go/v7"

	"github.com/nines-go/nines/filestore"
	"github.com/nines-go/nines/filestore/internal/attempt"
)

const copiesInFlight = 4 // UploadPartCopy requests of one call

// Copy lets the server copy an object.
func (d *driver) Copy(ctx context.Context, from, to string) (filestore.Object, error) {
	o, err := d.statSource(ctx, from)
	if err != nil {
		return filestore.Object{}, err
	}

	// One request copies at most maxPart bytes, so a larger object is copied in parts.
	if o.Size > maxPart {
		pieces := (o.Size + maxPart - 1) / maxPart
		return d.multipart(ctx, to, o.Attributes(), o.SHA256, func(u *upload) (int64, []byte, error) {
			return o.Size, o.SHA256, u.copyParts(ctx, o, o.Size, (o.Size+pieces-1)/pieces)
		})
	}

	if err := d.guard(ctx, to, &filestore.PutOptions{}); err != nil {
		return filestore.Object{}, err
	}

	var attempts attempt.Log
	i, err := d.copyObject(attempts.Context(ctx), o, to)

	// A server that refuses and has never copied may lack the feature. The Store then reads and
	// writes the object.
	if isRefusal(err) && !d.canCopy.Load() {
		return filestore.Object{}, errors.ErrUnsupported
	}

	// An attempt whose response was lost may have made the copy before the source changed.
	err = d.translateError(ctx, err)
	sourceChanged := errors.Is(err, filestore.ErrPrecondition) || errors.Is(err, fs.ErrNotExist)
	if sourceChanged && attempts.InDoubt() {
		err = attempt.Unknown(ctx, err)
	}
	if err != nil {
		return filestore.Object{}, err
	}

	o.Key = to
	o.Version = strings.Trim(i.ETag, `"`)
	o.Modified = i.LastModified.Truncate(time.Second)
	return o, nil
}

// statSource returns the attributes of an object that the server is about to copy. It first
// completes the probe, which every write needs.
func (d *driver) statSource(ctx context.Context, key string) (filestore.Object, error) {
	if err := d.ensureProbed(ctx); err != nil {
		return filestore.Object{}, err
	}
	return d.Stat(ctx, key)
}

// copyObject sends one CopyObject request, which fails unless the source still has its Version.
func (d *driver) copyObject(ctx context.Context, from filestore.Object, to string) (minio.ObjectInfo, error) {
	headers := map[string]string{"x-amz-copy-source-if-match": from.Version}
	h := UploadHeader(d.cfg, nil)
	// MinIO does not copy Expires, and a recorded spelling must not be copied.
	if from.Expires != "" || d.server().foldsBackslash {
		h = d.putOptions(to, from.Attributes(), from.SHA256).Header()
		h.Set("X-Amz-Metadata-Directive", "REPLACE")
	}
	for name, values := range h {
		headers[name] = values[0]
	}

	i, err := d.slow.CopyObject(ctx, d.cfg.Bucket, d.key(from.Key), d.cfg.Bucket, d.key(to), headers,
		minio.CopySrcOptions{}, minio.PutObjectOptions{})
	if err == nil {
		d.canCopy.Store(true)
	}
	return i, err
}

// Append lets the server copy the whole parts of the old content. It downloads the remainder and
// sends it again with the new content, so that all parts have the same size.
func (d *driver) Append(ctx context.Context, key string, r io.Reader, opts *filestore.AppendOptions) (filestore.Object, error) {
	opts = cmp.Or(opts, &filestore.AppendOptions{})

	o, err := d.statSource(ctx, key)
	if err != nil {
		return filestore.Object{}, err
	}
	if opts.At != 0 && opts.At != o.Size {
		return filestore.Object{}, fmt.Errorf("%w: it has %d bytes, not %d",
			filestore.ErrPrecondition, o.Size, opts.At)
	}

	// The Store rewrites an object that is too small to be a part. It also decides what to do if
	// the upload could undo a concurrent write.
	if o.Size < minPart || !d.server().partsIfMatch {
		return filestore.Object{}, errors.ErrUnsupported
	}

	put := o.Attributes()
	if opts.Size != 0 {
		put.Size = o.Size + opts.Size
	}
	put.IfMatch = o.Version

	copySize, partSize, err := d.appendPartSizes(o.Size, opts.Size, put.Size)
	if err != nil {
		return filestore.Object{}, err
	}

	longer, err := d.multipart(ctx, key, put, nil, func(u *upload) (int64, []byte, error) {
		copied := o.Size - o.Size%copySize
		// If the server does not copy parts, all of the old content is downloaded.
		if err := u.copyParts(ctx, o, copied, copySize); errors.Is(err, errors.ErrUnsupported) {
			copied = 0
			u.parts = nil
		} else if err != nil {
			return 0, nil, err
		}

		if copied < o.Size {
			rest, now, err := d.Get(ctx, key, &filestore.GetOptions{Offset: copied})
			if err != nil {
				return 0, nil, err
			}
			defer rest.Close()
			if now.Version != o.Version {
				return 0, nil, filestore.ErrPrecondition
			}
			r = io.MultiReader(rest, r)
		}

		n, err := u.stream(ctx, nil, r, partSize, max(put.Size-copied, 0), io.Discard)
		return copied + n, nil, err
	})

	if errors.Is(err, errors.ErrUnsupported) { // The Store must not try again with the rest of r.
		err = errors.New(err.Error())
	}
	return longer, err
}

// appendPartSizes returns the size of the parts that an Append copies, and of those that it sends.
// old, added and total are the sizes of the old content, the new content and the result. The last
// two are 0 if unknown.
func (d *driver) appendPartSizes(old, added, total int64) (copySize, partSize int64, err error) {
	partSize, err = d.partSize(cmp.Or(total, 2*old))
	if err != nil {
		return 0, 0, err
	}

	// Nothing has to be downloaded if the old content can be a single part. It can if the new
	// content fits into a last part that is no larger.
	fitsOnePart := added != 0 && added <= min(partSize, old)
	if fitsOnePart && old <= maxPart {
		return old, partSize, nil
	}

	// It also can if it is smaller than a part, and its size will do for all parts.
	if old < partSize && total <= old*int64(d.cfg.maxParts) {
		return old, old, nil
	}
	return partSize, partSize, nil
}

// copyParts makes the first size bytes of an object the first parts of the upload. It returns
// errors.ErrUnsupported if the server does not copy parts.
func (u *upload) copyParts(ctx context.Context, from filestore.Object, size, partSize int64) error {
	u.parts = make([]minio.CompletePart, (size+partSize-1)/partSize)
	errs := make([]error, copiesInFlight)

	var wg sync.WaitGroup
	for w := range errs {
		wg.Go(func() {
			for i := w; i < len(u.parts) && errs[w] == nil; i += copiesInFlight {
				offset := int64(i) * partSize
				u.parts[i], errs[w] = u.copyPart(ctx, from, i+1, offset, min(partSize, size-offset))
			}
		})
	}
	wg.Wait()

	for _, err := range errs {
		switch {
		case err == nil:
		case u.d.cannotCopyParts(err):
			return errors.ErrUnsupported
		default:
			return u.d.translateError(ctx, err)
		}
	}
	return nil
}

// cannotCopyParts reports whether the failure of an UploadPartCopy request shows that the server
// does not offer it. Status 500 shows that only if no such request has ever succeeded.
func (d *driver) cannotCopyParts(err error) bool {
	return isRefusal(err) || (!d.canCopyParts.Load() && unlessServerError(err) == nil)
}

// copyPart copies a range of an object, or all of it if length is -1.
func (u *upload) copyPart(ctx context.Context, from filestore.Object, number int, offset, length int64) (minio.CompletePart, error) {
	d := u.d
	var result copiedPart
	ctx = context.WithValue(ctx, copiedPartKey{}, &result)
	part, err := d.slow.CopyObjectPart(ctx, d.cfg.Bucket, d.key(from.Key), d.cfg.Bucket, d.key(u.key),
		u.id, number, offset, length, map[string]string{"x-amz-copy-source-if-match": from.Version})
	if err == nil {
		d.canCopyParts.Store(true)
	}
	part.ETag = strings.Trim(part.ETag, `"`)

	// If an upload names a checksum algorithm, Amazon requires the checksum of every part.
	if d.cfg.Checksum == "crc32c" {
		part.ChecksumCRC32C = result.ChecksumCRC32C
	}
	return part, err
}
