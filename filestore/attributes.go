package filestore

import (
	"maps"
	"mime"
	"net/url"
	"strings"
)

// Filename returns the original name of the file, or "" if none is stored. The name comes from the
// uploader: pass it through KeyFromName before using it as a path.
func (o Object) Filename() string {
	_, params, _ := mime.ParseMediaType(o.ContentDisposition)
	return params["filename"]
}

// Attributes returns options that give another object the type, headers and metadata of o.
func (o Object) Attributes() *PutOptions {
	return &PutOptions{
		ContentType:        o.ContentType,
		Metadata:           maps.Clone(o.Metadata),
		CacheControl:       o.CacheControl,
		ContentDisposition: o.ContentDisposition,
		ContentEncoding:    o.ContentEncoding,
		ContentLanguage:    o.ContentLanguage,
		Expires:            o.Expires,
	}
}

// Object returns an Object with the given key and the type, headers and metadata of o. It is for
// drivers, which fill in the other fields.
func (o *PutOptions) Object(key string) Object {
	return Object{
		Key:                key,
		ContentType:        o.ContentType,
		Metadata:           maps.Clone(o.Metadata),
		CacheControl:       o.CacheControl,
		ContentDisposition: o.ContentDisposition,
		ContentEncoding:    o.ContentEncoding,
		ContentLanguage:    o.ContentLanguage,
		Expires:            o.Expires,
	}
}

// Disposition returns a Content-Disposition header (RFC 6266) for a file name, which may be empty
// or contain any characters. The result is printable ASCII.
func Disposition(filename string, inline bool) string {
	kind := "attachment"
	if inline {
		kind = "inline"
	}
	if filename == "" {
		return kind
	}

	if isPrintable(filename) && !strings.Contains(filename, "  ") { // Servers may collapse spaces.
		return mime.FormatMediaType(kind, map[string]string{"filename": filename})
	}
	return kind + "; filename*=utf-8''" + strings.ReplaceAll(url.QueryEscape(filename), "+", "%20")
}

// exactCopy returns the options that store the same content and attributes again.
func (o Object) exactCopy() *PutOptions {
	opts := o.Attributes()
	opts.Size = o.Size
	opts.SHA256 = o.expectedSHA256()
	return opts
}

// headers returns the HTTP headers of o as an array, which can be compared.
func (o *PutOptions) headers() [5]string {
	return [...]string{
		o.CacheControl, o.ContentDisposition, o.ContentEncoding, o.ContentLanguage, o.Expires,
	}
}

// sameAttributes reports whether two objects have the same type, metadata and headers.
func sameAttributes(a, b Object) bool {
	return a.ContentType == b.ContentType && maps.Equal(a.Metadata, b.Metadata) &&
		a.Attributes().headers() == b.Attributes().headers()
}
