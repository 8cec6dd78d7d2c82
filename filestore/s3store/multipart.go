package s3store

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"

	"github.com/minio/minio-go/v7"

	"github.com/nines-go/nines/filestore"
	"github.com/nines-go/nines/filestore/internal/attempt"
	"github.com/nines-go/nines/filestore/internal/expect"
)

// partsInFlight is the number of parts of one upload that are in memory, being read or sent.
const partsInFlight = 2

// upload is a multipart upload. All of its parts but the last have the same size, as R2 requires.
type upload struct {
	d       *driver
	key, id string
	marker  string // the object's metaPut
	opts    *filestore.PutOptions
	parts   []minio.CompletePart
	sending sync.WaitGroup // the parts in flight
	commits attempt.Log    // the attempts to complete the upload
}

// partSize returns the part size for an object of the given size, which is 0 if unknown.
func (d *driver) partSize(size int64) (int64, error) {
	parts := int64(d.cfg.maxParts)
	if size <= parts*d.cfg.PartSize {
		return d.cfg.PartSize, nil
	}

	// The parts grow to a whole number of MiB.
	if n := (size/parts + 1<<20) &^ (1<<20 - 1); n <= maxPart {
		return n, nil
	}
	return 0, fmt.Errorf("%w: %d bytes do not fit into %d parts of 5 GiB", ErrTooLarge, size, parts)
}

// putParts uploads content that is longer than one part. first holds a part and one more byte.
func (d *driver) putParts(ctx context.Context, key string, first []byte, r io.Reader, opts *filestore.PutOptions) (filestore.Object, error) {
	if d.server().ignoresOnParts(opts) {
		return filestore.Object{}, fmt.Errorf("a condition on more than %d bytes: %w by this server",
			d.cfg.PartSize, errors.ErrUnsupported)
	}

	return d.multipart(ctx, key, opts, opts.SHA256, func(u *upload) (int64, []byte, error) {
		size := len(first) - 1
		whole := sha256.New()
		rest := io.MultiReader(strings.NewReader(string(first[size:])), r)
		n, err := u.stream(ctx, first[:size], rest, int64(size), opts.Size, whole)
		return n, whole.Sum(nil), err
	})
}

// multipart runs an upload whose parts addParts supplies, and aborts it if anything fails. sum is
// the SHA-256 to record in the metadata, or nil if it is not known in advance.
func (d *driver) multipart(ctx context.Context, key string, opts *filestore.PutOptions, sum []byte,
	addParts func(*upload) (size int64, sum []byte, err error),
) (o filestore.Object, err error) {
	u, err := d.beginUpload(ctx, key, opts, sum)
	if err != nil {
		return o, d.translateError(ctx, err)
	}

	defer func() {
		if err != nil {
			u.abort(ctx)
		}
	}()

	n, sum, err := addParts(u)
	if err = cmp.Or(err, expect.Check(opts, n, sum)); err != nil {
		return o, err
	}

	if err := d.guard(ctx, key, opts); err != nil {
		return o, err
	}
	info, err := u.commit(ctx)
	if err != nil {
		return u.resolveFailedCommit(ctx, err)
	}
	return writtenObject(key, info, n, sum, opts), nil
}

// beginUpload starts a multipart upload, which fixes the attributes of the object.
func (d *driver) beginUpload(ctx context.Context, key string, opts *filestore.PutOptions, sum []byte) (u *upload, err error) {
	u = &upload{d: d, key: key, marker: d.putMarker(key, newID()), opts: opts}
	begin := d.putOptions(key, opts, sum)
	begin.UserMetadata[metaPut] = u.marker
	if d.cfg.Checksum == "crc32c" {
		begin.UserMetadata["x-amz-checksum-algorithm"] = "CRC32C"
	}

	u.id, err = d.core.NewMultipartUpload(ctx, d.cfg.Bucket, d.key(key), begin)
	return u, err
}

func (u *upload) abort(ctx context.Context) { u.d.abort(ctx, u.key, u.id, &u.sending) }

// commit completes the upload under the condition of u.opts, which makes the object visible.
func (u *upload) commit(ctx context.Context) (info minio.UploadInfo, err error) {
	var cond minio.PutObjectOptions
	addCondition(&cond, u.opts)

	ctx = u.commits.Context(ctx)
	err = retryConflicts(ctx, func() (err error) {
		info, err = u.d.slow.CompleteMultipartUpload(ctx, u.d.cfg.Bucket, u.d.key(u.key), u.id, u.parts, cond)
		return err
	})
	return info, err
}

// sentPart is the result of sending the part in buf. The zero value stands for an unused buffer.
type sentPart struct {
	part minio.CompletePart
	buf  []byte
	err  error
}

// stream adds first, unless it is nil, and the content of r as parts, and also writes them to tee.
// It fails if they exceed a limit that is not 0. After an error, parts may still be in flight. They
// outlive ctx, because the server may keep a part that arrives during the abort.
func (u *upload) stream(ctx context.Context, first []byte, r io.Reader, partSize, limit int64, tee io.Writer) (total int64, err error) {
	// The channel starts with one value for each buffer, so receiving from it both limits the parts
	// in flight and provides the buffer for the next.
	done := make(chan sentPart, partsInFlight)
	for range partsInFlight {
		done <- sentPart{}
	}

	for ended := false; !ended; {
		buf, err := u.collect(ctx, done)
		if err != nil {
			return 0, err
		}

		n := len(first)
		if first != nil {
			buf = first
			first = nil
		} else {
			if buf == nil {
				buf = newBuffer(partSize + 1)[:partSize]
			}
			if n, ended, err = fill(r, buf); err != nil {
				return 0, err
			}
		}

		if n == 0 {
			done <- sentPart{buf: buf}
			break
		}

		total += int64(n)
		if limit != 0 && total > limit {
			return 0, fmt.Errorf("%w: received more bytes than expected", filestore.ErrCorrupt)
		}
		if len(u.parts) == u.d.cfg.maxParts {
			return 0, fmt.Errorf("%w: it has more than %d parts of %d bytes: "+
				"raise Config.PartSize, or set PutOptions.Size", ErrTooLarge, len(u.parts), partSize)
		}

		u.parts = append(u.parts, minio.CompletePart{})
		number := len(u.parts)
		u.sending.Go(func() {
			ctx, cancel := outlive(ctx, abortTimeout)
			defer cancel()
			part, err := u.putPart(ctx, number, buf[:n])
			done <- sentPart{part, buf, err}
		})
		_, _ = tee.Write(buf[:n])
	}

	// Wait for the last parts.
	for range partsInFlight {
		buf, err := u.collect(ctx, done)
		if err != nil {
			return 0, err
		}
		freeBuffer(buf)
	}
	return total, nil
}

// collect waits for a part, records it and returns its buffer.
func (u *upload) collect(ctx context.Context, done <-chan sentPart) ([]byte, error) {
	select {
	case s := <-done:
		if s.part.PartNumber > 0 {
			u.parts[s.part.PartNumber-1] = s.part
		}
		return s.buf, cmp.Or(ctx.Err(), u.d.translateError(ctx, s.err))
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// putPart sends one part.
func (u *upload) putPart(ctx context.Context, number int, b []byte) (minio.CompletePart, error) {
	d := u.d
	var done minio.ObjectPart
	err := d.withChecksums(b, nil, func(p bodyChecksums) (err error) {
		done, err = d.core.PutObjectPart(ctx, d.cfg.Bucket, d.key(u.key), u.id, number,
			bytes.NewReader(b), int64(len(b)), minio.PutObjectPartOptions{
				Md5Base64:            p.md5,
				Sha256Hex:            p.sha256,
				CustomHeader:         p.header,
				DisableContentSha256: true,
			})
		return err
	})
	return minio.CompletePart{PartNumber: number, ETag: done.ETag, ChecksumCRC32C: done.ChecksumCRC32C}, err
}
