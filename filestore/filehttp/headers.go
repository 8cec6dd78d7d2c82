package filehttp

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"net/http"
	"path"
	"strings"

	"github.com/nines-go/nines/filestore"
	"github.com/nines-go/nines/filestore/internal/media"
)

// describe sets the headers for a file. Its type is the one that it claims to have, or an inferred
// one that cannot run scripts.
func describe(h http.Header, r *http.Request, f *filestore.File, opts *Options) {
	o := f.Object()
	kind := cmp.Or(opts.ContentType, media.TypeOf(o, opts.Filename))
	setHeaders(h, o, kind, opts)
	if kind != "" || !opts.Inline {
		return
	}

	if isUnmodified(h, r, o) { // The client keeps the headers that depend on the type.
		h.Del("Content-Disposition")
		h.Del("Content-Security-Policy")
		return
	}

	// The type has to be inferred from the first bytes.
	head := make([]byte, media.SniffLen)
	n, _ := f.ReadAt(head, 0) // Reading the body reports a failure of the storage.
	setHeaders(h, o, media.Sniff(head[:n]), opts)
}

// setHeaders sets the headers for an object that has the given type, which may be "".
func setHeaders(h http.Header, o filestore.Object, contentType string, opts *Options) {
	p := media.Present(contentType, opts.Inline)
	policy := "default-src 'none'; sandbox"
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

// etag returns the ETag of an object. It prefers the checksum, which survives a restore or a
// migration.
func etag(o filestore.Object) string {
	if o.SHA256 != nil {
		return fmt.Sprintf(`"%x"`, o.SHA256)
	}
	return fmt.Sprintf(`"v%x"`, sha256.Sum256([]byte(o.Version)))
}

// isUnmodified reports whether ServeContent will respond to r with status 304.
func isUnmodified(h http.Header, r *http.Request, o filestore.Object) bool {
	trial := &statusRecorder{header: h.Clone()}
	http.ServeContent(trial, r, "", o.Modified, strings.NewReader(""))
	return trial.status == http.StatusNotModified
}

// statusRecorder is a ResponseWriter that keeps only the status.
type statusRecorder struct {
	header http.Header
	status int
}

func (w *statusRecorder) Header() http.Header         { return w.header }
func (w *statusRecorder) Write(b []byte) (int, error) { return len(b), nil }
func (w *statusRecorder) WriteHeader(status int)      { w.status = status }
