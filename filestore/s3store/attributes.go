package s3store

import (
	"crypto/sha256"
	"encoding/hex"
	"net/http"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/minio/minio-go/v7"

	"github.com/nines-go/nines/filestore"
)

// Names of the driver's own metadata.
const (
	metaSHA256  = "nines-sha256"
	metaUntyped = "nines-untyped" // no content type was given
	metaPut     = "nines-put"     // identifies a conditional or multipart write; see putMarker
	metaExpires = "nines-expires" // an Expires that is not a date, which some servers refuse
)

// object converts the server's description of an object.
func (d *driver) object(i minio.ObjectInfo) filestore.Object {
	header := func(name string) string { return toUTF8(i.Metadata.Get(name)) }
	o := filestore.Object{
		Key:      strings.TrimPrefix(i.Key, d.prefix),
		Size:     i.Size,
		Version:  strings.Trim(i.ETag, `"`),
		Modified: i.LastModified.Truncate(time.Second), // A listing may be more precise than a header.

		ContentType:        i.ContentType,
		CacheControl:       header("Cache-Control"),
		Expires:            header(rawExpires),
		ContentDisposition: header("Content-Disposition"),
		ContentLanguage:    header("Content-Language"),
		ContentEncoding:    encodingOf(i),
	}

	for name, value := range i.UserMetadata {
		switch name = strings.ToLower(name); name {
		case metaSHA256:
			if sum, err := hex.DecodeString(value); err == nil && len(sum) == sha256.Size {
				o.SHA256 = sum
			}
		case metaUntyped:
			o.ContentType = ""
		case metaExpires:
			o.Expires = value
		case metaPut: // It is hidden from the application.
		default:
			if o.Metadata == nil {
				o.Metadata = map[string]string{}
			}
			o.Metadata[name] = toUTF8(filestore.DecodeMetadata(value))
		}
	}

	return o
}

// encodingOf returns the Content-Encoding of an object. Some servers store the transfer encoding
// of the upload as well.
func encodingOf(i minio.ObjectInfo) string {
	return strings.Trim(strings.Replace(i.Metadata.Get("Content-Encoding"), "aws-chunked", "", 1), ", ")
}

// toUTF8 reads a header that is not UTF-8 as Latin-1, which other HTTP clients send.
func toUTF8(value string) string {
	if utf8.ValidString(value) {
		return value
	}
	runes := make([]rune, len(value))
	for i := range runes {
		runes[i] = rune(value[i])
	}
	return string(runes)
}

// options returns the client's options for a request that creates an object or starts an upload.
// sum is the SHA-256 to record, or nil.
func (d *driver) options(opts *filestore.PutOptions, sum []byte) minio.PutObjectOptions {
	m := make(map[string]string, len(opts.Metadata)+3)
	for name, value := range opts.Metadata {
		value = filestore.EncodeMetadata(value)
		if value == "" && d.server().realFolders { // SeaweedFS drops empty headers.
			value = "=?utf-8?b??="
		}
		m["x-amz-meta-"+name] = value // The client would send a bare "expires" as a real header.
	}

	if sum != nil {
		m[metaSHA256] = hex.EncodeToString(sum)
	}
	if opts.ContentType == "" {
		m[metaUntyped] = "1"
	}

	// The client sends Expires only as a date, so a value that would not survive that goes into the
	// metadata.
	expires, _ := time.Parse(http.TimeFormat, opts.Expires)
	if opts.Expires != "" && (expires.IsZero() || expires.Format(http.TimeFormat) != opts.Expires) {
		m[metaExpires] = filestore.EncodeMetadata(opts.Expires)
	}

	return minio.PutObjectOptions{
		UserMetadata:         m,
		ContentType:          opts.ContentType,
		CacheControl:         opts.CacheControl,
		ContentDisposition:   opts.ContentDisposition,
		ContentEncoding:      opts.ContentEncoding,
		ContentLanguage:      opts.ContentLanguage,
		Expires:              expires,
		ServerSideEncryption: d.sse,
		StorageClass:         d.cfg.StorageClass,
		DisableContentSha256: true,
	}
}

// writtenObject describes an object that has just been written.
func writtenObject(key string, info minio.UploadInfo, n int64, sum []byte, opts *filestore.PutOptions) filestore.Object {
	o := opts.Object(key)
	o.Size = n
	o.SHA256 = sum
	o.Version = strings.Trim(info.ETag, `"`)
	o.Modified = info.LastModified

	if o.Modified.IsZero() {
		o.Modified = time.Now()
	}
	return o
}
