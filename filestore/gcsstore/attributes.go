package gcsstore

import (
	"crypto/sha256"
	"encoding/hex"
	"strconv"

	"cloud.google.com/go/storage"

	"github.com/nines-go/nines/filestore"
)

// Names of the driver's own metadata. They and the encoding of values are those of s3store, which
// can open the same bucket.
const (
	metaSHA256  = "nines-sha256"
	metaUntyped = "nines-untyped" // no content type was given
	metaExpires = "nines-expires" // an object has no such header
	metaPut     = "nines-put"     // identifies the Put that wrote the object
)

// untyped is the type that is stored if none is given.
const untyped = "application/octet-stream"

// metadata returns the metadata of a new object. sum is its SHA-256, or nil if that is not known.
func metadata(opts *filestore.PutOptions, sum []byte, putID string) map[string]string {
	m := map[string]string{metaPut: putID}
	for name, value := range opts.Metadata {
		m[name] = filestore.EncodeMetadata(value)
	}

	if len(sum) > 0 {
		m[metaSHA256] = hex.EncodeToString(sum)
	}
	if opts.ContentType == "" {
		m[metaUntyped] = "1"
	}
	if opts.Expires != "" {
		m[metaExpires] = filestore.EncodeMetadata(opts.Expires)
	}
	return m
}

// object converts the server's description of an object. Its generation is the Version.
func object(a *storage.ObjectAttrs) filestore.Object {
	o := filestore.Object{
		Key:                a.Name,
		Size:               a.Size,
		Version:            strconv.FormatInt(a.Generation, 10),
		Modified:           a.Updated,
		ContentType:        a.ContentType,
		CacheControl:       a.CacheControl,
		ContentEncoding:    a.ContentEncoding,
		ContentDisposition: a.ContentDisposition,
		ContentLanguage:    a.ContentLanguage,
	}

	for name, value := range a.Metadata {
		switch value = filestore.DecodeMetadata(value); name {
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
			o.Metadata[name] = value
		}
	}
	return o
}
