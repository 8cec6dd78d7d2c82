package s3store

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"strings"

	"github.com/minio/minio-go/v7"

	"github.com/nines-go/nines/filestore"
)

// SeaweedFS stores `a\b` as "a/b", so two keys can name one object. An object that is written with
// a backslash therefore records its key, and no other spelling may replace it. An object without
// that record belongs to the name under which it is listed, unless release 0.1.0 wrote it: that
// release recorded nothing, so its objects may belong to any spelling.

// putMarker returns the metaPut of a write: its ID, a colon and the spelling of key. Release 0.1.0
// wrote only an ID.
func (d *driver) putMarker(key, id string) string { return id + ":" + d.spelling(key) }

// spelling returns the form in which key is recorded, or "" if the server keeps key as it is.
func (d *driver) spelling(key string) string {
	if !d.server().foldsBackslash || !strings.Contains(key, `\`) {
		return ""
	}
	return url.QueryEscape(key)
}

// recordedSpelling returns the spelling of the object i under key. It ignores a record that
// another program has copied from another object.
func (d *driver) recordedSpelling(key string, i minio.ObjectInfo) string {
	_, spelling, _ := strings.Cut(i.Metadata.Get("X-Amz-Meta-"+metaPut), ":")
	recorded, err := url.QueryUnescape(spelling)
	if err != nil || d.storedName(recorded) != d.storedName(key) {
		return ""
	}
	return d.spelling(recorded)
}

// putOptions is options for the object key.
func (d *driver) putOptions(key string, opts *filestore.PutOptions, sum []byte) minio.PutObjectOptions {
	put := d.options(opts, sum)
	if d.server().foldsBackslash {
		put.UserMetadata[metaPut] = d.putMarker(key, "")
	}
	return put
}

// checkSpelling returns ErrInvalidKey if writing key would replace the object of another key.
func (d *driver) checkSpelling(ctx context.Context, key string) error {
	if !d.server().foldsBackslash {
		return nil
	}

	i, err := d.head(ctx, key)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case errors.Is(err, ErrCredentials) && d.spelling(key) == "": // A policy may allow only writes.
		return nil
	case err != nil:
		return err
	}
	return d.checkOwner(key, i)
}

// checkOwner returns ErrInvalidKey unless the object i was written under key.
func (d *driver) checkOwner(key string, i minio.ObjectInfo) error {
	recorded := d.recordedSpelling(key, i)
	if recorded == d.spelling(key) || isFromEarlierRelease(i) {
		return nil
	}

	owner, _ := url.QueryUnescape(recorded)
	if owner == "" {
		owner = d.server().listedName(key)
	}
	return fmt.Errorf("%w: this server reads a backslash as a slash, and the object belongs to %q: "+
		"use that key, or move the object from there", filestore.ErrInvalidKey, owner)
}

// isFromEarlierRelease reports whether i was written by release 0.1.0, which recorded no spelling.
func isFromEarlierRelease(i minio.ObjectInfo) bool {
	put := i.Metadata.Get("X-Amz-Meta-" + metaPut)
	sum := i.Metadata.Get("X-Amz-Meta-" + metaSHA256)
	return (put != "" || sum != "") && !strings.Contains(put, ":")
}

// Rename moves an object between two spellings of its name by changing the record. S3 cannot rename
// anything else.
func (d *driver) Rename(ctx context.Context, from, to string) error {
	if d.storedName(from) != d.storedName(to) {
		return errors.ErrUnsupported
	}
	o, err := d.statSource(ctx, from)
	if err == nil {
		_, err = d.copyObject(ctx, o, to)
		err = d.translateError(ctx, err)
	}
	return err
}
