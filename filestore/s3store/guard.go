package s3store

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"path"
	"strings"
	"sync"

	"github.com/minio/minio-go/v7"

	"github.com/nines-go/nines/filestore"
)

// storedName returns the name under which the server lists a key or a prefix.
func (d *driver) storedName(key string) string { return d.server().listedName(d.key(key)) }

// listedName returns the name under which a server with these features lists name.
func (f *features) listedName(name string) string {
	if !f.foldsBackslash || !strings.Contains(name, `\`) {
		return name
	}
	dir, file := path.Split(strings.ReplaceAll(name, `\`, "/"))
	return strings.TrimLeft(path.Clean("/"+dir)+"/", "/") + file
}

// exists reports whether the server has an object of that name, which includes Config.Prefix.
func (d *driver) exists(ctx context.Context, name string) (bool, error) {
	_, err := d.core.StatObject(ctx, d.cfg.Bucket, name, minio.StatObjectOptions{})
	if err = d.translateError(ctx, err); errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}

// guard runs just before the request that creates an object. It refuses the writes that MinIO and
// SeaweedFS accept but should not, or whose refusal a proxy may lose. It does nothing on other
// servers.
func (d *driver) guard(ctx context.Context, key string, opts *filestore.PutOptions) error {
	if (!d.server().hidesBelow && !d.server().realFolders) || strings.HasPrefix(key, filestore.Reserved) {
		return nil
	}

	if err := d.checkSpelling(ctx, key); err != nil {
		return err
	}

	name := d.storedName(key)
	if opts.IfMatch != "" {
		return d.checkVersion(ctx, name, opts.IfMatch)
	}
	if d.server().realFolders && (strings.HasSuffix(name, "/") || strings.HasSuffix(name, "/.")) {
		return fmt.Errorf("%w: this server reads it as the name of a folder", filestore.ErrInvalidKey)
	}

	// MinIO closes the connection after it has refused a write. A proxy may reuse that connection,
	// which leaves the outcome of another write unknown. So a plain duplicate is refused here.
	var duplicate bool
	var lookup sync.WaitGroup
	if opts.IfAbsent && d.server().hidesBelow && !d.cfg.NoNestingCheck {
		lookup.Go(func() { duplicate, _ = d.exists(ctx, name) }) // After an error, the write decides.
	}
	err := d.checkListable(ctx, name)
	lookup.Wait()
	if duplicate {
		return fs.ErrExist
	}

	if err != nil {
		// The key is refused only for a new object. Replacing one hides nothing that was visible.
		if errors.Is(err, filestore.ErrInvalidKey) {
			if exists, err := d.exists(ctx, name); err != nil || exists {
				return err
			}
		}
		return err
	}

	if d.server().realFolders && !d.cfg.NoNestingCheck {
		return d.removeEmptyFolder(ctx, name)
	}
	return nil
}

// checkVersion returns ErrPrecondition unless the object exists and has that version. MinIO ignores
// If-Match on a write if the object is missing. It also refuses an outdated write before it has
// read the content, and a proxy can lose such a response, which leaves the outcome unknown.
//
// The lookup sends the header of the write and lets the server compare. The server accepts several
// forms of a version, and a proxy may rewrite the ETag of the response.
func (d *driver) checkVersion(ctx context.Context, name, version string) error {
	var write minio.PutObjectOptions
	write.SetMatchETag(version)
	var lookup minio.StatObjectOptions
	lookup.Set("If-Match", write.Header().Get("If-Match"))
	lookup.SetReqParam("x-nines-fresh", rand.Text()) // A cache would compare with an older version.

	_, err := d.core.StatObject(ctx, d.cfg.Bucket, name, lookup)
	status := minio.ToErrorResponse(err).StatusCode
	if status == http.StatusBadRequest || status == http.StatusForbidden {
		// nginx with a cache removes the signed header. Then only the write tests the version.
		_, err = d.core.StatObject(ctx, d.cfg.Bucket, name, minio.StatObjectOptions{})
	}

	if err = d.translateError(ctx, err); errors.Is(err, fs.ErrNotExist) {
		return filestore.ErrPrecondition
	}
	return err
}

// checkListable returns ErrInvalidKey if a new object would be missing from listings or would hide
// other objects. Its requests run in parallel.
func (d *driver) checkListable(ctx context.Context, name string) error {
	inSpecialFolder := strings.Contains("/"+name, "/.uploads/") || strings.Contains(name, ".versions/")
	if d.server().realFolders && inSpecialFolder {
		return fmt.Errorf("%w: this server does not list folders named .uploads or *.versions",
			filestore.ErrInvalidKey)
	}
	if d.server().hidesBelow && strings.Contains(name+"/", "__XLDIR__/") {
		return fmt.Errorf("%w: this server reads __XLDIR__ at the end of a segment as a slash",
			filestore.ErrInvalidKey)
	}

	if d.cfg.NoNestingCheck {
		return nil
	}

	// No folder above the name may be an object, and no object may be below it.
	top := len(d.storedName(""))
	var parents []string
	for dir := path.Dir(name); dir != "." && len(dir) > top; dir = path.Dir(dir) {
		parents = append(parents, dir)
	}

	conflict := func(found bool, err error, why string) error {
		switch {
		case found:
			return fmt.Errorf("%w: %s, and this server cannot list both", filestore.ErrInvalidKey, why)
		case errors.Is(err, ErrCredentials): // A policy may allow the write but not the check.
			return nil
		}
		return err
	}

	errs := make([]error, len(parents))
	var wg sync.WaitGroup
	for i, dir := range parents {
		wg.Go(func() {
			found, err := d.exists(ctx, dir)
			errs[i] = conflict(found, err, fmt.Sprintf("%q is an object", dir[top:]))
		})
	}
	found, err := d.hasObjects(ctx, name+"/")
	wg.Wait()
	return cmp.Or(append(errs, conflict(found, err, "there are objects below it"))...)
}
