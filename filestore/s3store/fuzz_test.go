package s3store

import (
	"bytes"
	"cmp"
	"encoding/xml"
	"net/http"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/minio/minio-go/v7"
	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/filestore"
	"github.com/nines-go/nines/filestore/memstore"
)

func FuzzResult(f *testing.F) {
	f.Add([]byte(`<?xml version="1.0"?> <CopyObjectResult><ETag>"a"</ETag></CopyObjectResult>`))
	f.Add([]byte(`<ListBucketResult/>`))
	f.Add([]byte(noResult))
	f.Add([]byte("  "))
	f.Fuzz(func(t *testing.T, body []byte) {
		var document struct{ XMLName xml.Name }
		if xml.Unmarshal(body, &document) != nil {
			require.False(t, hasETag(body), "a damaged document is no result")
			return
		}
		require.Equal(t, document.XMLName.Local, rootElement(body))
		if hasETag(body) {
			require.True(t, bytes.Contains(body, []byte("ETag")))
		}
	})
}

func FuzzContentRange(f *testing.F) {
	for _, header := range []string{"bytes 0-1/10", "bytes */0", "bytes 0-1/*", "bytes 0-1/-1", ""} {
		f.Add(header)
	}
	f.Fuzz(func(t *testing.T, header string) {
		if start, size, err := extentOf(header, 2); err == nil {
			require.GreaterOrEqual(t, start, int64(0))
			require.True(t, size >= start || size == -1)
		}
	})
}

// FuzzAttributes passes attributes through the client's encoding and decoding of headers.
func FuzzAttributes(f *testing.F) {
	f.Add("plain", "0")
	f.Add("報告  1", "Mon, 02 Jan 2006 15:04:05 GMT")
	f.Add("\xe4", "-1")
	f.Add("a", "=?utf-8?q?a?=")
	f.Fuzz(func(t *testing.T, value, expires string) {
		d := &driver{}
		read := func(h http.Header) filestore.Object {
			h.Set("Last-Modified", "Mon, 02 Jan 2006 15:04:05 GMT")
			h.Set(rawExpires, h.Get("Expires"))
			h.Del("Expires")
			info, err := minio.ToObjectInfo("bucket", "k", h)
			require.NoError(t, err)
			return d.object(info)
		}
		foreign := read(http.Header{"X-Amz-Meta-Note": {value}, "Content-Disposition": {value}})
		require.True(t, utf8.ValidString(foreign.Metadata["note"]) && utf8.ValidString(foreign.ContentDisposition))

		value = cmp.Or(value, "x") // the encoding of an empty value depends on the server
		opts := &filestore.PutOptions{Metadata: map[string]string{"note": value}, Expires: expires}
		if _, err := memstore.Open().WriteFile(t.Context(), "k", nil, opts); err != nil {
			return // the Store passes no such options to a driver
		}
		o := read(d.options(opts, nil).Header())
		require.Equal(t, opts.Metadata, o.Metadata)
		require.Equal(t, expires, o.Expires)
	})
}

func FuzzEarlyMarker(f *testing.F) {
	f.Add("dir/", "ab-c/d")
	f.Add("", "語語")
	f.Add("dir/", "")
	f.Fuzz(func(t *testing.T, folder, name string) {
		if marker := earlyMarker(folder, folder+name); marker != "" {
			require.True(t, strings.HasPrefix(folder+name, marker))
			require.True(t, len(folder) < len(marker) && len(marker) < len(folder+name))
			require.True(t, utf8.ValidString(marker) || !utf8.ValidString(folder) || !utf8.ValidString(name))
		}
	})
}
