package filehttp

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"net/http"
	"path"

	"github.com/nines-go/nines/filestore"
	"github.com/nines-go/nines/filestore/internal/media"
)

// typeOf returns the type that a file claims to have, or an inferred one that cannot run scripts.
func typeOf(f *filestore.File, opts *Options) string {
	kind := cmp.Or(opts.ContentType, media.TypeOf(f.Object(), opts.Filename))
	if kind != "" || !opts.Inline {
		return kind
	}
	head := make([]byte, media.SniffLen)
	n, _ := f.ReadAt(head, 0) // Reading the body reports a failure of the storage.
	return media.Sniff(head[:n])
}

func setHeaders(h http.Header, o filestore.Object, contentType string, opts *Options) {
	p, policy := media.Present(contentType, opts.Inline), "default-src 'none'; sandbox"
	if p.NeedsViewer {
		policy = "script-src 'none'"
	}
	name := cmp.Or(opts.Filename, o.Filename(), path.Base(o.Key))
	h.Set("Content-Type", p.ContentType)
	h.Set("Content-Disposition", filestore.Disposition(name, p.Inline))
	h.Set("Content-Security-Policy", policy)
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Cache-Control", cmp.Or(opts.CacheControl, o.CacheControl, "private, no-cache"))
	h.Set("Etag", cmp.Or(h.Get("Etag"), etag(o)))
	if o.ContentLanguage != "" {
		h.Set("Content-Language", o.ContentLanguage)
	}
	if o.Expires != "" {
		h.Set("Expires", o.Expires)
	}
}

// etag prefers the checksum, which survives a restore or a migration.
func etag(o filestore.Object) string {
	if o.SHA256 != nil {
		return fmt.Sprintf(`"%x"`, o.SHA256)
	}
	return fmt.Sprintf(`"v%x"`, sha256.Sum256([]byte(o.Version)))
}

// encodedResponse adds Content-Encoding at the last moment. If ServeContent saw that header, it
// would omit Content-Length, and clients could not detect a truncated body.
type encodedResponse struct {
	http.ResponseWriter
	encoding string
}

func (w encodedResponse) WriteHeader(status int) {
	if status == http.StatusOK || status == http.StatusPartialContent {
		w.Header().Set("Content-Encoding", w.encoding)
	}
	w.ResponseWriter.WriteHeader(status)
}
