package azurestore

import (
	"crypto/sha256"
	"encoding/hex"
	"net/url"
	"regexp"
	"strings"

	"github.com/Azure/azure-sdk-for-go/sdk/azcore"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/blob"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/container"

	"github.com/nines-go/nines/filestore"
)

// metaOwn is the driver's own metadata. Its value is a URL query with the fields below, and with
// those pairs of the caller that Azure cannot store as they are. No caller's name begins with
// "nines-".
const (
	metaOwn = "nines"

	fieldSHA256  = "nines-sha256"
	fieldUntyped = "nines-untyped" // no content type was given, and Azure fills one in
	fieldExpires = "nines-expires" // a blob has no such header
	fieldPut     = "nines-put"     // identifies the Put that wrote the blob
)

var (
	// Azure's metadata names are C# identifiers, and its values are header values.
	plainName  = regexp.MustCompile(`^[a-z_][a-z0-9_]*$`)
	plainValue = regexp.MustCompile(`^[!-~]+( [!-~]+)*$`)
)

// metadata returns the metadata of a new blob. A pair that Azure cannot store goes into metaOwn.
func metadata(opts *filestore.PutOptions, sum []byte, putID string) map[string]*string {
	own := url.Values{fieldSHA256: {hex.EncodeToString(sum)}, fieldPut: {putID}}
	if opts.ContentType == "" {
		own.Set(fieldUntyped, "1")
	}
	if opts.Expires != "" {
		own.Set(fieldExpires, opts.Expires)
	}

	m := map[string]*string{}
	for name, text := range opts.Metadata {
		if name != metaOwn && plainName.MatchString(name) && plainValue.MatchString(text) {
			m[name] = &text
		} else if !strings.HasPrefix(name, "nines-") {
			own.Set(name, text)
		}
	}

	m[metaOwn] = new(own.Encode())
	return m
}

// headers returns the HTTP headers of a new blob.
func headers(opts *filestore.PutOptions) *blob.HTTPHeaders {
	optional := func(s string) *string {
		if s == "" {
			return nil
		}
		return &s
	}
	return &blob.HTTPHeaders{
		BlobContentType:        optional(opts.ContentType),
		BlobCacheControl:       optional(opts.CacheControl),
		BlobContentDisposition: optional(opts.ContentDisposition),
		BlobContentEncoding:    optional(opts.ContentEncoding),
		BlobContentLanguage:    optional(opts.ContentLanguage),
	}
}

// object converts Azure's description of a blob, and returns the ID of the Put that wrote it.
func object(key string, meta map[string]*string, p *container.BlobProperties) (o filestore.Object, putID string) {
	o = filestore.Object{
		Key:                key,
		Size:               value(p.ContentLength),
		Version:            version(p.ETag),
		Modified:           value(p.LastModified),
		ContentType:        value(p.ContentType),
		CacheControl:       value(p.CacheControl),
		ContentDisposition: value(p.ContentDisposition),
		ContentEncoding:    value(p.ContentEncoding),
		ContentLanguage:    value(p.ContentLanguage),
	}

	// The pairs in metaOwn are merged with the others, and the driver's own are then taken out.
	all := url.Values{}
	for name, text := range meta {
		name = strings.ToLower(name)
		if name != metaOwn {
			all.Set(name, value(text))
			continue
		}
		own, _ := url.ParseQuery(value(text)) // It skips malformed pairs.
		for name := range own {
			all.Set(name, own.Get(name))
		}
	}

	if sum, err := hex.DecodeString(all.Get(fieldSHA256)); err == nil && len(sum) == sha256.Size {
		o.SHA256 = sum
	}
	if all.Has(fieldUntyped) {
		o.ContentType = ""
	}
	o.Expires = all.Get(fieldExpires)

	for name := range all {
		if !strings.HasPrefix(name, "nines-") {
			if o.Metadata == nil {
				o.Metadata = map[string]string{}
			}
			o.Metadata[name] = all.Get(name)
		}
	}
	return o, all.Get(fieldPut)
}

// version removes the quotes that an ETag has in a header, but not in a listing.
func version(tag *azcore.ETag) string { return strings.Trim(string(value(tag)), `"`) }
