package filehttp

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"mime"
	"net/http"
	"path"
	"regexp"

	"github.com/nines-go/nines/filestore"
)

var (
	passiveType = regexp.MustCompile(`^(image/(png|apng|jpeg|gif|webp|avif|bmp)|text/plain)$`)
	// viewerType matches types that need a built-in viewer, which a sandbox can block. It excludes
	// subtypes with "+xml", which browsers treat as documents.
	viewerType = regexp.MustCompile(`^((audio|video)/[a-z0-9.-]+|application/pdf)$`)
	// scriptType matches types that a page could load as a script in spite of all other headers.
	scriptType = regexp.MustCompile(`(java|ecma|j|live)script`)
)

func setHeaders(h http.Header, o filestore.Object, opts *Options) {
	contentType := cmp.Or(opts.ContentType, o.ContentType)
	mediaType, _, err := mime.ParseMediaType(contentType)
	if err != nil || scriptType.MatchString(mediaType) {
		contentType, mediaType = "application/octet-stream", ""
	}
	inline, policy := opts.Inline && passiveType.MatchString(mediaType), "default-src 'none'; sandbox"
	if opts.Inline && viewerType.MatchString(mediaType) {
		inline, policy = true, "script-src 'none'"
	}
	name := cmp.Or(opts.Filename, o.Filename(), path.Base(o.Key))
	h.Set("Content-Type", contentType)
	h.Set("Content-Disposition", filestore.Disposition(name, inline))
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
