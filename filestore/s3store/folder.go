package s3store

import (
	"context"
	"errors"
	"io/fs"
	"net/http"
	"slices"
	"strings"

	"github.com/minio/minio-go/v7"

	"github.com/nines-go/nines/filestore"
)

// folderETag is the ETag of a folder on SeaweedFS. No object has it.
const folderETag = `""`

// isFolderResponse reports whether the response to a GET describes a folder instead of an object.
func (d *driver) isFolderResponse(i minio.ObjectInfo) bool {
	return d.server().realFolders && i.ETag == "" && i.Size <= 0
}

// withFolderContents adds an entry to a sorted listing for each folder that has content of its own.
// Such a folder was an object until a key was written below it. Unless it has a content type, only
// a GET distinguishes it from other folders.
func (d *driver) withFolderContents(ctx context.Context, prefix string, all entries) entries {
	return func(yield func(minio.ObjectInfo) bool) {
		previous := ""
		var objects []string // listed keys with which the current key begins
		for i := range all {
			objects = slices.DeleteFunc(append(objects, previous), func(key string) bool {
				return !strings.HasPrefix(i.Key, key)
			})

			// Look at each folder of the key below prefix. Skip those that the previous key was in
			// too, and one that the listing has just shown with its content.
			for end := len(prefix); end < len(i.Key); end++ {
				folder := i.Key[:end+1]
				listedWithContent := folder == i.Key && i.Size > 0
				if i.Key[end] != '/' || strings.HasPrefix(previous, folder) || listedWithContent {
					continue
				}
				if slices.Contains(objects, i.Key[:end]) { // This server lists the object and the keys below it.
					continue
				}
				if strings.HasPrefix(folder, d.storedName(filestore.Reserved)) {
					break
				}

				if f := d.folderEntry(ctx, folder); f.Err != nil {
					yield(f)
					return
				} else if f.Size > 0 && !yield(f) {
					return
				}
			}

			previous = i.Key
			if !yield(i) {
				return
			}
		}
	}
}

// folderEntry returns an entry with the size of a folder's own content, which is 0 if it has none
// or may not be read.
func (d *driver) folderEntry(ctx context.Context, folder string) minio.ObjectInfo {
	name := strings.TrimSuffix(folder, "/")
	body, info, _, err := d.core.GetObject(ctx, d.cfg.Bucket, name, minio.GetObjectOptions{})
	if err = d.translateError(ctx, err); err == nil {
		_ = body.Close()
	} else if errors.Is(err, fs.ErrNotExist) || errors.Is(err, ErrCredentials) {
		err = nil
	}
	return minio.ObjectInfo{Key: folder, Size: info.Size, Err: err}
}

// removeEmptyFolder makes room for an object: SeaweedFS keeps an emptied folder for a while and
// fails writes to its name. Only a GET reliably shows such a folder.
func (d *driver) removeEmptyFolder(ctx context.Context, name string) error {
	var opts minio.GetObjectOptions
	opts.Set("If-Match", folderETag)
	body, info, _, err := d.core.GetObject(ctx, d.cfg.Bucket, name, opts)
	if err != nil {
		return nil // If a folder is in the way after all, the write fails.
	}
	_ = body.Close()

	if !d.isFolderResponse(info) {
		return nil
	}
	return d.removeFolders(ctx, name+"/")
}

// removeFolders removes a tree of empty folders. The server keeps a folder that is not empty.
func (d *driver) removeFolders(ctx context.Context, folder string) error {
	for i := range d.pages(ctx, folder, "", false, pageSize) {
		err := i.Err
		if isFolder(i) && i.Key != folder {
			err = d.removeFolders(ctx, i.Key)
		}
		if err != nil {
			return err
		}
	}

	err := d.core.RemoveObject(ctx, d.cfg.Bucket, folder, minio.RemoveObjectOptions{})
	if errorCode(err) == "PreconditionFailed" { // Another writer was first.
		return nil
	}
	return d.translateError(ctx, err)
}

// folderDeletes is a RoundTripper that makes the deletion of a folder conditional, for which the
// client has no option. SeaweedFS would otherwise delete an object that has just taken the name.
type folderDeletes struct {
	next   http.RoundTripper
	server func() *features
}

func (t folderDeletes) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Method == http.MethodDelete && strings.HasSuffix(r.URL.Path, "/") && t.server().realFolders {
		r = r.Clone(r.Context())
		r.Header.Set("If-Match", folderETag)
	}
	return t.next.RoundTrip(r)
}
