package s3store

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"sync"

	"github.com/minio/minio-go/v7"

	"github.com/nines-go/nines/filestore"
)

// probe finds out what the server can do.
func (d *driver) probe(ctx context.Context) error {
	base := filestore.Reserved + "probe/open-" + newID()
	plain := func(key string, cond func(*minio.PutObjectOptions)) error {
		opts := d.options(&filestore.PutOptions{}, nil)
		if cond != nil {
			cond(&opts)
		}
		info, err := d.send(ctx, key, []byte("probe"), nil, opts)
		d.sendsETags = d.sendsETags || info.ETag != ""
		return err
	}
	err := plain(base, nil)
	if code(err) == "NoSuchBucket" && d.cfg.CreateBucket {
		if err = d.core.MakeBucket(ctx, d.cfg.Bucket, minio.MakeBucketOptions{Region: d.cfg.Region}); err == nil || code(err) == "BucketAlreadyOwnedByYou" {
			err = plain(base, nil)
		}
	}
	if err = fault(ctx, err); errors.Is(err, fs.ErrNotExist) {
		err = fmt.Errorf("%w: what answers there does not speak S3", ErrUnreachable)
	}
	if err != nil {
		return err
	}
	defer func() {
		bye := context.WithoutCancel(ctx)
		bye, cancel := context.WithTimeout(bye, dialTimeout)
		defer cancel()
		for _, key := range []string{base + "/below", base} {
			_ = d.core.RemoveObject(bye, d.cfg.Bucket, d.key(key), minio.RemoveObjectOptions{})
		}
	}()
	refused := func(err error) bool { return code(err) == "PreconditionFailed" }
	d.ifAbsent = refused(plain(base, func(o *minio.PutObjectOptions) { o.SetMatchETagExcept("*") }))
	d.ifMatch = refused(plain(base, func(o *minio.PutObjectOptions) { o.SetMatchETag("0123456789abcdef0123456789abcdef") }))
	if d.ifAbsent {
		d.condParts = refused(d.probeParts(ctx, base))
	}
	d.probeBackslash(ctx, base)
	err = fault(ctx, plain(base+"/below", nil))
	if d.flat = err == nil; d.flat {
		if err := d.probeListing(ctx, base, base+"/below"); err != nil {
			return err
		}
	} else if !errors.Is(err, filestore.ErrInvalidKey) { // The next such write may be accepted.
		d.hidesBelow, d.realFolders = !d.foldsBackslash, d.foldsBackslash
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	b, _, err := d.Get(ctx, base, &filestore.GetOptions{})
	if err != nil {
		return err
	}
	defer b.Close()
	if got, err := io.ReadAll(b); err != nil || !bytes.Equal(got, []byte("probe")) {
		return errors.Join(err, fmt.Errorf("%w: the server gives back %q for what was just written", filestore.ErrCorrupt, got))
	}
	d.cfg.Logger.Debug("object store opened", "bucket", d.cfg.Bucket, "endpoint", d.cfg.Endpoint, "capabilities", d.Capabilities(), "conditional_parts", d.condParts)
	return nil
}

// probeParts puts an upload of one part together on condition that there is no object; there is one.
func (d *driver) probeParts(ctx context.Context, key string) error {
	id, err := d.core.NewMultipartUpload(ctx, d.cfg.Bucket, d.key(key), d.options(&filestore.PutOptions{}, nil))
	if err != nil {
		return err
	}
	defer d.abort(ctx, key, id, new(sync.WaitGroup))
	part, err := d.part(ctx, key, id, 1, []byte("probe"))
	if err != nil {
		return err
	}
	var cond minio.PutObjectOptions
	cond.SetMatchETagExcept("*")
	_, err = d.slow.CompleteMultipartUpload(ctx, d.cfg.Bucket, d.key(key), id, []minio.CompletePart{part}, cond)
	return err
}

// probeBackslash finds out whether the object key can also be reached with a backslash in place of
// its last slash. If the server refuses the request, neither is assumed.
func (d *driver) probeBackslash(ctx context.Context, key string) {
	found, err := d.exists(ctx, d.key(path.Dir(key)+`\`+path.Base(key)))
	d.foldsBackslash, d.literalBackslash = found, !found && err == nil
}

// probeListing finds out whether the server, which has accepted an object and a key below it, also
// lists both.
func (d *driver) probeListing(ctx context.Context, object, below string) error {
	listed := map[string]bool{}
	for i := range d.pages(ctx, d.storedName(object), true, shortPage) {
		if errors.Is(i.Err, ErrCredentials) { // A role that may not list can still read and write.
			return nil
		}
		if i.Err != nil {
			return i.Err
		}
		listed[i.Key] = true
	}
	hasObject, hasBelow := listed[d.storedName(object)], listed[d.storedName(below)]
	d.flat, d.hidesBelow, d.realFolders = hasObject == hasBelow, hasObject && !hasBelow, hasBelow && !hasObject
	return nil
}
