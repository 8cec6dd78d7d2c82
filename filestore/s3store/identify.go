package s3store

import (
	"context"
	"path"
	"strings"

	"github.com/minio/minio-go/v7"
)

// identify finds out without a write whether an unknown server needs the slow listing of SeaweedFS.
// It takes up to four requests, on the first object that begins with prefix. If the prefix has no
// object or a request fails, the next listing tries again.
func (d *driver) identify(ctx context.Context, prefix string) {
	old := d.server()
	if !old.unidentified {
		return
	}

	name := ""
	for i := range d.pages(ctx, prefix, "", true, shortPageSize) {
		if i.Err != nil {
			return
		}
		if !isFolder(i) {
			name = i.Key
			break
		}
	}
	if name == "" {
		return
	}

	// SeaweedFS responds to the name of a folder, and to a backslash in the place of a slash.
	aliases := []string{`\` + name}
	if strings.Contains(name, "/") {
		aliases = []string{strings.Replace(name, "/", `\`, 1), path.Dir(name)}
	}

	f := *old
	f.unidentified = false
	f.realFolders = false
	for _, alias := range aliases {
		body, _, _, err := d.core.GetObject(ctx, d.cfg.Bucket, alias, minio.GetObjectOptions{})
		if err == nil {
			_ = body.Close()
		}
		if errorCode(err) != "NoSuchKey" {
			if inconclusive(err) != nil {
				return
			}
			f.realFolders = true
		}
	}

	// A deletion in the meantime would explain the missing aliases too.
	if _, err := d.core.StatObject(ctx, d.cfg.Bucket, name, minio.StatObjectOptions{}); inconclusive(err) == nil {
		f.realFolders = f.realFolders || err != nil
		d.features.CompareAndSwap(old, &f)
	}
}
