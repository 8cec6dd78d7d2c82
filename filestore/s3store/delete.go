package s3store

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"

	"github.com/minio/minio-go/v7"

	"github.com/nines-go/nines/filestore"
)

const maxProbeVersions = 8 // versions of one of the store's own objects that Delete removes

// Delete looks the object up first, because S3 does not report whether it deleted anything.
func (d *driver) Delete(ctx context.Context, key string) error {
	i, err := d.head(ctx, key)
	if err == nil && d.spelling(key) != "" && !isOwn(key) { // Its listed name may always delete it.
		err = d.checkOwner(key, i)
	}
	if err != nil {
		return err
	}

	// In a versioned bucket, each probe would otherwise leave a version and a delete marker.
	for n := 0; n < maxProbeVersions && isOwn(key); n++ {
		if removed := d.removeVersion(ctx, key, i.VersionID); !removed {
			break
		}
		if i, err = d.head(ctx, key); errors.Is(err, fs.ErrNotExist) {
			return nil
		}
	}
	return d.remove(ctx, key)
}

// remove sends one DELETE request, which succeeds even if there is no object.
func (d *driver) remove(ctx context.Context, key string) error {
	return d.translateError(ctx, d.core.RemoveObject(ctx, d.cfg.Bucket, d.key(key), minio.RemoveObjectOptions{}))
}

// isOwn reports whether key names one of the store's own objects, such as a probe.
func isOwn(key string) bool { return strings.HasPrefix(key, filestore.Reserved) }

// removeVersion permanently deletes a version of one of the store's own objects, and reports
// whether it did. Object Lock or the access policy may forbid it.
func (d *driver) removeVersion(ctx context.Context, key, id string) bool {
	if id == "" {
		return false
	}

	err := d.core.RemoveObject(ctx, d.cfg.Bucket, d.key(key), minio.RemoveObjectOptions{VersionID: id})
	// Version "null" is that of an object that was written without versioning.
	if id != "null" && (err == nil || isRefusal(err)) {
		d.retains.Store(err != nil)
	}
	return err == nil
}

// DeleteBatch deletes the objects with one request. It returns errors.ErrUnsupported if the server
// refuses that request.
func (d *driver) DeleteBatch(ctx context.Context, keys []string) (map[string]error, error) {
	if err := d.keys.await(ctx); err != nil {
		return nil, err
	}

	objects := make([]minio.ObjectInfo, len(keys))
	keyOf := make(map[string]string, len(keys))
	for i, key := range keys {
		objects[i].Key = d.storedName(key)
		keyOf[objects[i].Key] = key
	}

	results, err := d.core.RemoveObjectsWithIter(ctx, d.cfg.Bucket, slices.Values(objects),
		minio.RemoveObjectsOptions{})
	if err != nil {
		return nil, d.translateError(ctx, err)
	}

	failed := map[string]error{}
	for r := range results {
		resp, isResponse := errors.AsType[minio.ErrorResponse](r.Err)
		switch {
		case r.Err == nil:
		case isResponse && resp.StatusCode == 0: // an entry of the result document
			failed[keyOf[r.ObjectName]] = d.translateError(ctx, r.Err)
		case isRefusal(r.Err):
			return nil, errors.ErrUnsupported
		default:
			return nil, d.translateError(ctx, r.Err)
		}
	}
	return failed, ctx.Err()
}

// Prune deletes the empty objects that other programs use to mark folders, the deepest first.
func (d *driver) Prune(ctx context.Context, dir string) error {
	if d.server().realFolders { // List does not show its empty folders.
		return nil
	}

	var markers []string
	for i := range d.pages(ctx, d.key(dir+"/"), "", true, pageSize) {
		if i.Err != nil {
			return i.Err
		}
		if key := strings.TrimPrefix(i.Key, d.prefix); i.Size == 0 && path.Clean(key)+"/" == key {
			markers = append(markers, key)
		}
	}

	for _, key := range slices.Backward(markers) {
		if err := d.remove(ctx, key); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("folder marker %q: %w", key, err)
		}
	}
	return nil
}
