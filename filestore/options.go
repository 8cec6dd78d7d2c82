package filestore

import (
	"encoding/base64"
	"errors"
	"fmt"
	"mime"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"
)

// maxMetadata limits the metadata of an object, in bytes of names and encoded values. S3 allows 2
// KiB, which must also hold the driver's own metadata.
const maxMetadata = 1900

// Bounds of stored headers, in bytes.
const (
	maxHeader      = 255
	maxDisposition = 4096
)

// Bounds of signed links.
const (
	defaultTTL = 6 * time.Hour
	maxTTL     = 7 * 24 * time.Hour
)

// check returns an error that names every invalid option.
func (o *PutOptions) check() error {
	var errs []error
	if o.Size < 0 {
		errs = append(errs, fmt.Errorf("PutOptions.Size is %d: give the number of bytes, or 0 when it is unknown", o.Size))
	}
	if o.IfAbsent && o.IfMatch != "" {
		errs = append(errs, errors.New("PutOptions.IfAbsent and IfMatch are both set: use one"))
	}
	if n := len(o.SHA256); n != 0 && n != 32 {
		errs = append(errs, fmt.Errorf("PutOptions.SHA256 has %d bytes: give 32 or none", n))
	}

	errs = append(errs,
		checkHeader("PutOptions.ContentType", o.ContentType, maxHeader),
		checkHeader("PutOptions.CacheControl", o.CacheControl, maxHeader),
		checkHeader("PutOptions.ContentDisposition", o.ContentDisposition, maxDisposition),
		checkHeader("PutOptions.ContentEncoding", o.ContentEncoding, maxHeader),
		checkHeader("PutOptions.ContentLanguage", o.ContentLanguage, maxHeader),
		checkHeader("PutOptions.Expires", o.Expires, maxHeader))
	if len(o.Filename) > MaxKey || !utf8.ValidString(o.Filename) {
		errs = append(errs, fmt.Errorf("PutOptions.Filename is %q: give at most %d bytes of UTF-8",
			shorten(o.Filename), MaxKey))
	}

	size := 0
	for name, value := range o.Metadata {
		size += len(name) + len(EncodeMetadata(value))
		if !isMetadataName(name) {
			errs = append(errs, fmt.Errorf("PutOptions.Metadata has the name %q: use a-z, 0-9 and -_. and no name that begins with nines-", shorten(name)))
		}
		if !isMetadataValue(value) {
			errs = append(errs, fmt.Errorf("PutOptions.Metadata[%q] is %q: use UTF-8 without control characters, without space at the ends and without =?", shorten(name), shorten(value)))
		}
	}
	if size > maxMetadata {
		errs = append(errs, fmt.Errorf("PutOptions.Metadata has %d bytes: at most %d are kept", size, maxMetadata))
	}

	return errors.Join(errs...)
}

// isMetadataName reports whether a caller may use name. Those that begin with "nines-" belong to
// the drivers.
func isMetadataName(name string) bool {
	const allowed = "abcdefghijklmnopqrstuvwxyz0123456789-_."
	return name != "" && strings.Trim(name, allowed) == "" && !strings.HasPrefix(name, "nines-")
}

// isMetadataValue reports whether a caller may use value. "=?" begins an encoded word; see
// EncodeMetadata.
func isMetadataValue(value string) bool {
	isText := utf8.ValidString(value) && !strings.ContainsFunc(value, unicode.IsControl)
	return isText && strings.TrimSpace(value) == value && !strings.Contains(value, "=?")
}

// checkHeader returns an error unless value can travel in an HTTP header unchanged.
func checkHeader(field, value string, limit int) error {
	if len(value) > limit || strings.TrimSpace(value) != value || !isPrintable(value) {
		return fmt.Errorf("%s is %q: give at most %d bytes of printable ASCII", field, shorten(value), limit)
	}
	return nil
}

// isPrintable reports whether s consists of printable ASCII characters.
func isPrintable(s string) bool {
	return !strings.ContainsFunc(s, func(r rune) bool { return r < ' ' || r > '~' })
}

// EncodeMetadata prepares a metadata value for an HTTP header. A value that a header cannot carry
// unchanged becomes an encoded word (RFC 2047). It is for drivers.
func EncodeMetadata(value string) string {
	if isPrintable(value) && strings.TrimSpace(value) == value && !strings.Contains(value, "=?") {
		return value
	}
	return "=?utf-8?b?" + base64.StdEncoding.EncodeToString([]byte(value)) + "?="
}

// DecodeMetadata reverses EncodeMetadata. A value that is not encoded is returned unchanged.
func DecodeMetadata(value string) string {
	if d, err := new(mime.WordDecoder).DecodeHeader(value); err == nil {
		return d
	}
	return value
}

func (o *AppendOptions) check() error {
	if o.At < 0 || o.Size < 0 {
		return fmt.Errorf("AppendOptions.At is %d, Size is %d: neither may be negative", o.At, o.Size)
	}
	return nil
}

// complete returns a validated copy of o, which may be nil, with the defaults filled in.
func (o *SignOptions) complete(key string) (*SignOptions, error) {
	full := SignOptions{TTL: defaultTTL, Method: "GET", Filename: key[strings.LastIndexByte(key, '/')+1:]}

	if o != nil {
		if o.TTL != 0 {
			full.TTL = o.TTL
		}
		if o.Method != "" {
			full.Method = o.Method
		}
		if o.Filename != "" {
			full.Filename = o.Filename
		}
		full.ContentType = o.ContentType
		full.Inline = o.Inline
		full.Size = o.Size
	}

	var errs []error
	if full.TTL < time.Second || full.TTL > maxTTL {
		errs = append(errs, fmt.Errorf("SignOptions.TTL is %s: give 1s to 168h, or 0 for 6h", full.TTL))
	}
	if full.Method != "GET" && full.Method != "PUT" {
		errs = append(errs, fmt.Errorf("SignOptions.Method is %q: use GET or PUT", full.Method))
	}
	if full.Size < 0 || (full.Size > 0 && full.Method != "PUT") {
		errs = append(errs, fmt.Errorf("SignOptions.Size is %d: give the length of a PUT, or 0", full.Size))
	}
	errs = append(errs, checkHeader("SignOptions.ContentType", full.ContentType, maxHeader))
	return &full, errors.Join(errs...)
}
