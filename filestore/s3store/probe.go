package s3store

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"path"
	"slices"
	"strings"

	"github.com/minio/minio-go/v7"

	"github.com/nines-go/nines/filestore"
)

const (
	probeText     = "probe" // the content of the objects that the probe writes
	probeAttempts = 3       // limits Open's attempts after a temporary error

	wrongETag = "0123456789abcdef0123456789abcdef" // for an IfMatch that must fail
)

// features is what is known of the server. A value is never changed after it has been published.
type features struct {
	probed bool // false until a write probe has finished

	ifAbsent, ifMatch           bool   // the server obeys these conditions on a single request
	partsIfAbsent, partsIfMatch bool   // the same conditions on a multipart upload
	flat                        bool   // the server lists both "a" and "a/b"
	sendsETags                  bool   // the response to a write has an ETag
	checksum                    string // the algorithm that the server was seen to verify

	hidesBelow  bool // keys below an object are accepted but not listed, as on MinIO
	realFolders bool // a key below an object turns that object into a folder, as on SeaweedFS

	unidentified bool // realFolders is only assumed; see identify

	foldsBackslash, literalBackslash bool // a backslash is known to be a slash, or known not to be
	hidesMissing                     bool // a missing key gets status 403
}

// ignoresOnParts reports whether opts has a condition that the server is not known to obey on a
// multipart upload.
func (f *features) ignoresOnParts(opts *filestore.PutOptions) bool {
	return (opts.IfAbsent && !f.partsIfAbsent) || (opts.IfMatch != "" && !f.partsIfMatch)
}

// server returns what is known of the server now.
func (d *driver) server() *features { return d.features.Load() }

// errNoWrites marks a probe that could not begin because the bucket is full or throttled.
var errNoWrites = errors.New("the bucket rejects writes")

// open tests the bucket. If it takes no writes at the moment, the store opens for reading and
// deleting, and the next write repeats the probe.
func (d *driver) open(ctx context.Context) (err error) {
	if !d.cfg.ReadOnly {
		for range probeAttempts {
			err = d.ensureProbed(ctx)
			if !errors.Is(err, filestore.ErrBusy) || errors.Is(err, errNoWrites) {
				break
			}
		}
		if !errors.Is(err, errNoWrites) {
			return err
		}
		d.cfg.Logger.Warn("object store opened without a write test", "bucket", d.cfg.Bucket, "err", err)
	}

	// The store is read-only, or cannot write at the moment.
	f := &features{checksum: "none"}
	name, err := d.probeMissing(ctx, f)
	if f.hidesMissing { // The keys may be wrong altogether.
		_, err = d.hasObjects(ctx, d.key(filestore.Reserved))
	}
	if err != nil && !errors.Is(err, filestore.ErrBusy) {
		return err
	}

	// Without a write, only the server's name shows how it lists. An unknown server could be
	// SeaweedFS behind a proxy. The slower listing for SeaweedFS is correct on every server.
	f.hidesBelow = name == "MinIO"
	f.foldsBackslash = strings.HasPrefix(name, "SeaweedFS")
	f.literalBackslash = f.hidesBelow || name == "AmazonS3" || strings.EqualFold(name, "versitygw")
	f.realFolders = !f.literalBackslash
	f.unidentified = f.realFolders && !f.foldsBackslash
	d.features.Store(f)
	return nil
}

// ensureProbed runs the write probe unless one has finished. Concurrent callers share one run.
func (d *driver) ensureProbed(ctx context.Context) error {
	if err := d.keys.await(ctx); err != nil {
		return err
	}

	for !d.server().probed {
		run := &probeRun{done: make(chan struct{})}
		if d.probing.CompareAndSwap(nil, run) {
			err := d.probe(ctx)
			if ctx.Err() == nil { // Otherwise another caller takes over.
				run.err = err
			}
			d.probing.Store(nil)
			close(run.done)
			return err
		}

		run = d.probing.Load()
		if run != nil {
			select {
			case <-run.done:
			case <-ctx.Done():
				return ctx.Err()
			}
			if run.err != nil {
				return run.err
			}
		}
	}
	return nil
}

// probeRun is a probe in flight. err is valid once done is closed.
type probeRun struct {
	done chan struct{}
	err  error
}

// prober is one write probe. Its results are published only if every step got a definite response.
type prober struct {
	d *driver
	features
	key, spare string // an object with probeText, and a key for other writes
	etag       string // the ETag of key
}

// probe tests the features of the server with a few objects of its own, and publishes the result.
func (d *driver) probe(ctx context.Context) error {
	key := filestore.Reserved + "probe/open-" + newID()
	p := &prober{d: d, key: key, spare: key + "-spare"}
	if err := p.create(ctx); err != nil {
		return err
	}
	defer p.cleanUp(ctx)

	steps := []func(context.Context) error{p.tryRead, p.tryConditions, p.tryChecksums, p.tryCopy, p.tryParts, p.tryNames}
	for _, step := range steps {
		if err := step(ctx); err != nil {
			return d.translateError(ctx, err)
		}
	}

	p.probed = true
	d.features.Store(&p.features)

	if p.hidesMissing {
		d.cfg.Logger.Warn("object store denies access to missing keys: allow s3:ListBucket",
			"bucket", d.cfg.Bucket)
	}
	d.cfg.Logger.Debug("object store opened", "bucket", d.cfg.Bucket, "endpoint", d.cfg.Endpoint,
		"capabilities", d.Capabilities(), "conditional_parts", p.partsIfAbsent)
	return nil
}

// put writes probeText under key, and records the ETag if that is p.key.
func (p *prober) put(ctx context.Context, key string, opts filestore.PutOptions) error {
	put := p.d.options(&opts, nil)
	addCondition(&put, &opts)
	info, err := p.d.send(ctx, key, []byte(probeText), nil, put)
	if err == nil && key == p.key {
		p.etag = info.ETag
		p.sendsETags = info.ETag != ""
	}
	return err
}

// create writes the probe's object, and first creates the bucket if that is missing and allowed.
func (p *prober) create(ctx context.Context) error {
	d := p.d
	err := p.put(ctx, p.key, filestore.PutOptions{})
	if errorCode(err) == "NoSuchBucket" && d.cfg.CreateBucket {
		err = d.core.MakeBucket(ctx, d.cfg.Bucket, minio.MakeBucketOptions{Region: d.cfg.Region})
		if err == nil || errorCode(err) == "BucketAlreadyOwnedByYou" {
			err = p.put(ctx, p.key, filestore.PutOptions{})
		}
	}

	switch err = d.translateError(ctx, err); {
	case errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("%w: the endpoint is not an S3 server", ErrUnreachable)
	case errors.Is(err, filestore.ErrBusy), errors.Is(err, ErrFull):
		return fmt.Errorf("%w: %w", errNoWrites, err)
	case errors.Is(err, ErrCredentials):
		return fmt.Errorf("%w (for keys that may only read, set Config.ReadOnly)", err)
	}
	return err
}

// cleanUp deletes the objects that the probe may have written, even after ctx has ended.
func (p *prober) cleanUp(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), dialTimeout)
	defer cancel()

	remove := p.d.remove
	if p.d.versioned.Load() { // Only Delete removes the versions too.
		remove = p.d.Delete
	}
	for _, key := range []string{p.key + "/below", p.key, p.spare} {
		_ = remove(ctx, key)
	}
}

// tryRead checks that the new object can be read back, and how the server reports a missing one.
func (p *prober) tryRead(ctx context.Context) error {
	r, _, err := p.d.Get(ctx, p.key, &filestore.GetOptions{})
	if err != nil {
		return err
	}
	defer r.Close()

	got, err := io.ReadAll(io.LimitReader(r, 100))
	if err != nil {
		return err
	}
	if string(got) != probeText {
		return fmt.Errorf("%w: the server returns %q for a new object", filestore.ErrCorrupt, got)
	}

	_, err = p.d.probeMissing(ctx, &p.features)
	return err
}

// probeMissing requests a key that does not exist, and returns the Server header of the response.
func (d *driver) probeMissing(ctx context.Context, f *features) (string, error) {
	if err := d.keys.await(ctx); err != nil {
		return "", err
	}

	key := d.key(filestore.Reserved + "probe/missing-" + newID())
	body, _, _, err := d.core.GetObject(ctx, d.cfg.Bucket, key, minio.GetObjectOptions{})
	if err == nil {
		_ = body.Close()
		return "", fmt.Errorf("%w: the endpoint returns content for a missing key", ErrUnreachable)
	}

	name := minio.ToErrorResponse(err).Server
	f.hidesMissing = errorCode(err) == "AccessDenied"
	if err = d.translateError(ctx, err); f.hidesMissing || errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	return name, err
}

// inconclusive returns err if it says nothing about what the server supports.
func inconclusive(err error) error {
	if isRefusal(err) {
		return nil
	}
	return err
}

// failedCondition reports whether err is the server's refusal of a write's condition.
func failedCondition(err error) bool {
	return errors.Is(translate(err), filestore.ErrPrecondition)
}

// tryConditions checks that the server refuses a write whose condition is false, and accepts one
// whose condition is true.
func (p *prober) tryConditions(ctx context.Context) error {
	err := p.put(ctx, p.key, filestore.PutOptions{IfAbsent: true})
	if failedCondition(err) {
		err = p.put(ctx, p.spare, filestore.PutOptions{IfAbsent: true})
		p.ifAbsent = err == nil
		if failedCondition(err) { // The response to a first attempt may have been lost.
			p.ifAbsent, err = p.d.exists(ctx, p.d.key(p.spare))
		}
	}
	if inconclusive(err) != nil {
		return err
	}

	err = p.put(ctx, p.key, filestore.PutOptions{IfMatch: wrongETag})
	if failedCondition(err) && p.sendsETags {
		err = p.put(ctx, p.key, filestore.PutOptions{IfMatch: p.etag})
		p.ifMatch = err == nil
	}
	return inconclusive(err)
}

// tryChecksums sends a wrong checksum. If the server accepts it, Content-MD5 is tried instead.
func (p *prober) tryChecksums(ctx context.Context) error {
	p.checksum = "none"
	if p.d.cfg.Checksum == "none" {
		return nil
	}

	for _, algorithm := range slices.Compact([]string{p.d.cfg.Checksum, "md5"}) {
		wrong := computeChecksum(algorithm, []byte("other"), nil)
		if p.d.needsMD5.Load() && algorithm != "md5" {
			wrong.md5 = computeChecksum("md5", []byte(probeText), nil).md5
		}

		put := p.d.options(&filestore.PutOptions{}, nil)
		if _, err := p.d.putSingle(ctx, p.spare, []byte(probeText), wrong, put); isRefusal(err) {
			p.checksum = algorithm
			break
		} else if unlessServerError(err) != nil {
			return err
		}
	}
	return nil
}

// unlessServerError is inconclusive for requests that some servers always fail with status 500.
func unlessServerError(err error) error {
	if minio.ToErrorResponse(err).StatusCode == http.StatusInternalServerError {
		return nil
	}
	return inconclusive(err)
}

// tryCopy tries CopyObject. The result only informs Capabilities: Copy tries again on each call.
func (p *prober) tryCopy(ctx context.Context) error {
	_, err := p.d.copyObject(ctx, filestore.Object{Key: p.key, Version: p.etag}, p.spare)
	return unlessServerError(err)
}

// tryParts tries UploadPartCopy, and completes multipart uploads with conditions that are false.
func (p *prober) tryParts(ctx context.Context) error {
	complete := func(opts *filestore.PutOptions, obeyed *bool) error {
		u, err := p.d.beginUpload(ctx, p.key, opts, nil)
		if err != nil {
			return inconclusive(err)
		}
		defer u.abort(ctx)

		// The first upload also tests UploadPartCopy. That part is left out of the completion.
		if opts.IfAbsent {
			from := filestore.Object{Key: p.key, Version: p.etag}
			if _, err := u.copyPart(ctx, from, 2, 0, -1); unlessServerError(err) != nil {
				return err
			}
		}

		part, err := u.putPart(ctx, 1, []byte(probeText))
		if err == nil {
			u.parts = append(u.parts, part)
			_, err = u.commit(ctx)
		}
		*obeyed = failedCondition(err)
		return inconclusive(err)
	}

	if err := complete(&filestore.PutOptions{IfAbsent: true}, &p.partsIfAbsent); err != nil || !p.ifMatch {
		return err
	}
	return complete(&filestore.PutOptions{IfMatch: wrongETag}, &p.partsIfMatch)
}

// tryNames finds out how the server treats a backslash, and a key below an object.
func (p *prober) tryNames(ctx context.Context) error {
	d := p.d
	below := p.key + "/below"

	// The server folds backslashes if it finds the object under a name that has one.
	alias := d.key(path.Dir(p.key) + `\` + path.Base(p.key))
	_, err := d.core.StatObject(ctx, d.cfg.Bucket, alias, minio.StatObjectOptions{})
	p.foldsBackslash = err == nil
	p.literalBackslash = errorCode(err) == "NoSuchKey"
	if !p.literalBackslash && inconclusive(err) != nil {
		return err
	}

	// If the server refuses a key below an object as invalid, it needs no guard. After any other
	// failure, it is assumed to behave like MinIO or SeaweedFS.
	if err := p.put(ctx, below, filestore.PutOptions{}); err != nil {
		if !errors.Is(translate(err), filestore.ErrInvalidKey) { // The next one may be accepted.
			p.hidesBelow = !p.foldsBackslash
			p.realFolders = p.foldsBackslash
		}
		if p.realFolders {
			return unlessServerError(err)
		}
		return inconclusive(err)
	}

	// The server has accepted both keys, and the listing shows which of them it keeps visible.
	name := p.listedName(d.key(p.key))
	listed := map[string]bool{}
	for i := range d.pages(ctx, name, "", true, shortPageSize) {
		if errors.Is(i.Err, ErrCredentials) { // A role that may not list can still read and write.
			d.cfg.Logger.Warn("object store cannot be listed: allow s3:ListBucket", "bucket", d.cfg.Bucket)
			p.realFolders = p.foldsBackslash
			return nil
		}
		if i.Err != nil {
			return i.Err
		}
		listed[i.Key] = true
	}

	hasObject := listed[name]
	hasBelow := listed[name+"/below"]
	p.flat = hasObject && hasBelow
	p.hidesBelow = hasObject && !hasBelow
	p.realFolders = hasBelow && !hasObject
	return nil
}
