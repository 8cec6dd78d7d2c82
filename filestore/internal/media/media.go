// Package media decides how a stored file is presented to a browser. Handlers and signed links
// share it, so that every store treats active content alike.
package media

import (
	"mime"
	"net/http"
	"path"
	"regexp"
	"strings"

	"github.com/nines-go/nines/filestore"
)

const (
	opaque = "application/octet-stream"
	// SniffLen is the number of leading bytes that Sniff looks at.
	SniffLen = 512
)

var (
	// passiveType matches types that a browser displays without running scripts.
	passiveType = regexp.MustCompile(
		`^(image/(png|apng|jpeg|gif|webp|avif|bmp|x-icon|vnd\.microsoft\.icon)|text/plain)$`)

	// viewerType matches types that need a built-in viewer, which a sandbox can block. It excludes
	// subtypes with "+xml", which browsers treat as documents.
	viewerType = regexp.MustCompile(`^((audio|video)/[a-z0-9.-]+|application/pdf)$`)
	// scriptType matches types that a page could load as a script in spite of all other headers.
	scriptType = regexp.MustCompile(`(java|ecma|j|live)script`)
)

// byExtension has only types that cannot run scripts. The table of package mime is not used,
// because it differs between machines.
var byExtension = map[string]string{
	".apng": "image/apng", ".avif": "image/avif", ".bmp": "image/bmp", ".gif": "image/gif",
	".ico": "image/x-icon", ".jfif": "image/jpeg", ".jpeg": "image/jpeg", ".jpg": "image/jpeg",
	".png": "image/png", ".webp": "image/webp",

	".aac": "audio/aac", ".flac": "audio/flac", ".m4a": "audio/mp4", ".mp3": "audio/mpeg",
	".oga": "audio/ogg", ".ogg": "audio/ogg", ".opus": "audio/ogg", ".wav": "audio/wav",

	".m4v": "video/mp4", ".mov": "video/quicktime", ".mp4": "video/mp4", ".ogv": "video/ogg",
	".webm": "video/webm",

	".pdf": "application/pdf", ".txt": "text/plain; charset=utf-8",
}

// Presentation is how a response presents a file.
type Presentation struct {
	ContentType string // the value of the header
	Inline      bool   // the browser may display the file
	NeedsViewer bool   // it displays the file with a built-in viewer
}

// Present returns the presentation of a file that claims to have contentType. The file is inline
// only if that is asked for and the type cannot run scripts. Inline text without a charset is
// declared as UTF-8, because browsers would assume a legacy encoding.
func Present(contentType string, inline bool) Presentation {
	mediaType, params, err := mime.ParseMediaType(contentType)
	if err != nil || scriptType.MatchString(mediaType) {
		return Presentation{ContentType: opaque}
	}

	if inline && mediaType == "text/plain" && params["charset"] == "" {
		params["charset"] = "utf-8"
		contentType = mime.FormatMediaType(mediaType, params)
	}

	viewer := inline && viewerType.MatchString(mediaType)
	return Presentation{contentType, viewer || (inline && passiveType.MatchString(mediaType)), viewer}
}

// TypeOf returns the stored type of o. If there is none, it returns a type that cannot run scripts
// for the extension of the stored name, the key or downloadName, or else "".
func TypeOf(o filestore.Object, downloadName string) string {
	// S3 servers and their clients fill in these types if another program gives none.
	filledIn := o.ContentType == "binary/octet-stream" || (o.ContentType == opaque && o.SHA256 == nil)
	if o.ContentType != "" && !filledIn {
		return o.ContentType
	}

	for _, name := range []string{o.Filename(), o.Key, downloadName} {
		if kind := byExtension[strings.ToLower(path.Ext(name))]; kind != "" {
			return kind
		}
	}
	return ""
}

// Sniff returns the type of an image, audio, video or PDF file that begins with head, or else "".
func Sniff(head []byte) string {
	kind := http.DetectContentType(head)
	if strings.HasPrefix(kind, "text/") || !Present(kind, true).Inline {
		return ""
	}
	return kind
}
