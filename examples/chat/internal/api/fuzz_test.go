package api

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"net/url"
	"testing"

	"github.com/stretchr/testify/require"
)

func FuzzForwardedFor(f *testing.F) {
	for _, header := range []string{"", "192.0.2.9, 10.0.0.2", "::ffff:10.0.0.3,x", "2001:db8::1%zone"} {
		f.Add(header)
	}
	c := clientAddresses{trusted: []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8")}}
	f.Fuzz(func(t *testing.T, claimed string) {
		request := func(peer string, forwarded ...string) *http.Request {
			return &http.Request{RemoteAddr: peer + ":1", Header: http.Header{"X-Forwarded-For": forwarded}}
		}
		require.Equal(t, "192.0.2.1", c.client(request("192.0.2.1", claimed)))
		require.Equal(t, "192.0.2.1", c.client(request("10.0.0.1", claimed+", 192.0.2.1")))
		require.Equal(t, "192.0.2.1", c.client(request("10.0.0.1", claimed, "192.0.2.1, 10.0.0.2")))
		require.Regexp(t, `^([0-9.]+|[0-9a-f:]+/64)$`, c.network(request("10.0.0.1", claimed)))
	})
}

func FuzzQueryNumber(f *testing.F) {
	for _, text := range []string{"", "7", "201", "-1", "9223372036854775808"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		w := httptest.NewRecorder()
		r := &http.Request{URL: &url.URL{RawQuery: "limit=" + url.QueryEscape(text)}}
		n, ok := query(w, r, "limit", 50, maxList)
		require.True(t, 0 <= n && n <= maxList)
		require.Equal(t, !ok, w.Code == http.StatusBadRequest)
	})
}

func FuzzOrientation(f *testing.F) {
	f.Add([]byte("MM\x00*\x00\x00\x00\x08\x00\x01\x01\x12\x00\x03\x00\x00\x00\x01\x00\x06\x00\x00"))
	f.Add([]byte("II*\x00\xff\xff\xff\xff"))
	f.Add([]byte("\xff\xd8\xff\xe0\x00\x01\x00"))
	f.Fuzz(func(t *testing.T, b []byte) {
		turn := orientation(b)
		require.True(t, 1 <= turn && turn <= 8)
		if size := 8 + len(b); size < 1<<16 {
			file := append([]byte{0xff, 0xd8, 0xff, 0xe0, 0, 2, 0xff, 0xe1, byte(size >> 8), byte(size)}, "Exif\x00\x00"...)
			turn = orientation(append(file, b...))
			require.True(t, 1 <= turn && turn <= 8)
			require.Equal(t, tiffOrientation(b), turn)
		}
	})
}

func FuzzManifest(f *testing.F) {
	f.Add(`{"id":"a","version":"1.0.0","name":"A","script":"a.js","style":"a.css"}`)
	f.Add(`{"id":"a","version":"1","name":"A","commands":{"hi":"x","HI":"y"}}`)
	f.Add(`{"id":"a","version":"1","name":"A","script":"a.css","style":"a.css"}`)
	f.Fuzz(func(t *testing.T, text string) {
		var bundle bytes.Buffer
		z, _ := gzip.NewWriterLevel(&bundle, gzip.NoCompression)
		archive := tar.NewWriter(z)
		for _, name := range []string{"a.js", "a.css", manifestFile} {
			require.NoError(t, archive.WriteHeader(&tar.Header{Name: name, Size: int64(len(text))}))
			_, err := archive.Write([]byte(text))
			require.NoError(t, err)
		}
		require.NoError(t, archive.Close())
		require.NoError(t, z.Close())
		if m, err := readManifest(bundle.Bytes()); err == nil {
			require.Regexp(t, extensionID, m.ID)
			require.Contains(t, []string{"", "a.js"}, m.Script)
			require.Contains(t, []string{"", "a.css"}, m.Style)
		}
	})
}

func FuzzAccountName(f *testing.F) {
	for _, name := range []string{" Ann ", "a  b", "E\u0301", "\u212a"} {
		f.Add(name)
	}
	f.Fuzz(func(t *testing.T, given string) {
		if name, err := AccountName(given); err == nil {
			require.Regexp(t, `^[a-z0-9._-]{1,32}$`, name)
			require.Equal(t, name, normalName(name))
		}
	})
}
