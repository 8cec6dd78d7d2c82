package filehttp_test

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"mime"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/filestore"
	"github.com/nines-go/nines/filestore/filehttp"
	"github.com/nines-go/nines/filestore/filestoretest"
	"github.com/nines-go/nines/filestore/memstore"
)

func call(h http.Handler, method, target string, body io.Reader, headers ...string) *httptest.ResponseRecorder {
	w, r := httptest.NewRecorder(), httptest.NewRequest(method, target, body)
	for pair := range slices.Chunk(headers, 2) {
		r.Header.Set(pair[0], pair[1])
	}
	h.ServeHTTP(w, r)
	return w
}

func storeWith(t *testing.T, opts *filestore.PutOptions) *filestore.Store {
	s := memstore.Open()
	_, err := s.WriteFile(t.Context(), "a/k", []byte("0123456789"), opts)
	require.NoError(t, err)
	return s
}

func disposition(t *testing.T, w *httptest.ResponseRecorder) string {
	kind, params, err := mime.ParseMediaType(w.Header().Get("Content-Disposition"))
	require.NoError(t, err)
	return kind + " " + params["filename"]
}

func TestRangesAndConditions(t *testing.T) {
	s := storeWith(t, &filestore.PutOptions{ContentType: "image/png", Filename: `報告 "1"; 50%.png`})
	h := filehttp.Handler(s, nil)
	w := call(h, "GET", "/a/k", nil)
	require.EqualValues(t, 1, s.Stats().Gets)
	require.Equal(t, `attachment 報告 "1"; 50%.png`, disposition(t, w))
	etag := w.Header().Get("Etag")
	for _, c := range []struct {
		status  int
		body    string
		headers []string
	}{
		{200, "^0123456789$", nil},
		{206, "^234$", []string{"Range", "bytes=2-4"}},
		{206, "^89$", []string{"Range", "bytes=-2", "If-Range", etag}},
		{200, "^0123456789$", []string{"Range", "bytes=-2", "If-Range", `"other"`}},
		{206, "(?s)\n78\r.*\n01\r", []string{"Range", "bytes=7-8,0-1"}},
		{416, "range", []string{"Range", "bytes=10-"}},
		{304, "^$", []string{"If-None-Match", etag}},
		{412, "^$", []string{"If-Match", `"other"`}},
	} {
		w := call(h, "GET", "/a/k", nil, c.headers...)
		require.Equal(t, c.status, w.Code, c.headers)
		require.Regexp(t, c.body, w.Body.String())
	}
	require.Equal(t, "10", call(h, "HEAD", "/a/k", nil).Header().Get("Content-Length"))
	_, err := s.WriteFile(t.Context(), "a/k", nil, nil)
	require.NoError(t, err)
	require.Equal(t, 200, call(h, "GET", "/a/k", nil, "If-None-Match", etag).Code)
}

func TestOnlyHarmlessTypesAreDisplayed(t *testing.T) {
	for stored, want := range map[string]string{
		"image/png":                 "inline k image/png",
		"video/mp4":                 "inline k video/mp4",
		"text/plain; charset=utf-8": "inline k text/plain; charset=utf-8",
		"TEXT/HTML":                 "attachment k TEXT/HTML",
		"image/svg+xml":             "attachment k image/svg+xml",
		"video/x+xml":               "attachment k video/x+xml",
		"image/png;a=b,text/html":   "attachment k application/octet-stream",
		"text/JavaScript":           "attachment k application/octet-stream",
		"":                          "attachment k application/octet-stream",
	} {
		s := storeWith(t, &filestore.PutOptions{ContentType: stored, ContentDisposition: "inline"})
		w := call(filehttp.Handler(s, &filehttp.Options{Inline: true}), "GET", "/a/k", nil)
		require.Equal(t, want, disposition(t, w)+" "+w.Header().Get("Content-Type"))
		require.Equal(t, "nosniff", w.Header().Get("X-Content-Type-Options"))
		require.Contains(t, w.Header().Get("Content-Security-Policy"), "-src 'none'")
	}
}

func TestStoredHeaders(t *testing.T) {
	s := storeWith(t, &filestore.PutOptions{ContentEncoding: "br", CacheControl: "max-age=5"})
	h := call(filehttp.Handler(s, nil), "GET", "/a/k", nil, "Range", "bytes=0-1,3-4").Header()
	require.Equal(t, "br", h.Get("Content-Encoding"))
	require.Equal(t, "10", h.Get("Content-Length"))
	require.Equal(t, "max-age=5", h.Get("Cache-Control"))
}

func TestErrors(t *testing.T) {
	var log strings.Builder
	s, faults := filestoretest.NewFaults(storeWith(t, nil))
	h := filehttp.Handler(s, &filehttp.Options{Logger: slog.New(slog.NewTextHandler(&log, nil))})
	for _, path := range []string{"/", "/a", "/a/", "/b/../a/k", "/.nines/store-id", "/a%00"} {
		require.Equal(t, 404, call(h, "GET", path, nil).Code, path)
	}
	require.Equal(t, 405, call(h, "DELETE", "/a/k", nil).Code)
	faults.Before(func(context.Context, string, string) error { return errors.New("private detail") })
	w := call(h, "GET", "/a/k", nil)
	require.Equal(t, 503, w.Code)
	require.NotContains(t, w.Body.String(), "private detail")
	require.Contains(t, log.String(), "private detail")
}

func TestOnlyHarmlessTypesAreInferred(t *testing.T) {
	const page, png, opaque = "<html><script></script>", "\x89PNG\r\n\x1a\n", "application/octet-stream"
	for _, c := range []struct{ key, name, stored, content, want string }{
		{"logo.PNG", "", "", page, "inline image/png"},
		{"k", "report.pdf", "", page, "inline application/pdf"},
		{"a.mp4", "", "binary/octet-stream", "", "inline video/mp4"},
		{"a.txt", "", "", page, "inline text/plain; charset=utf-8"},
		{"k", "", "", png, "inline image/png"},
		{"a.png", "", opaque, png, "attachment " + opaque},
		{"a.png", "", "text/html", png, "attachment text/html"},
		{"a.html", "", "", page, "attachment " + opaque},
		{"a.png.svg", "", "", `<?xml version="1.0"?><svg/>`, "attachment " + opaque},
		{"a.js", "", "", "alert(1)", "attachment " + opaque},
		{"k", "", "", "", "attachment " + opaque},
	} {
		s := memstore.Open()
		opts := &filestore.PutOptions{Filename: c.name, ContentType: c.stored}
		_, err := s.WriteFile(t.Context(), c.key, []byte(c.content), opts)
		require.NoError(t, err)
		w := call(filehttp.Handler(s, &filehttp.Options{Inline: true}), "GET", "/"+c.key, nil)
		kind, _, _ := strings.Cut(disposition(t, w), " ")
		require.Equal(t, c.want, kind+" "+w.Header().Get("Content-Type"), c)
		require.Equal(t, c.content, w.Body.String())
	}
}

// streaming imitates a bucket, whose readers can only continue in sequence.
type streaming struct{ filestore.Driver }

func (d streaming) Get(ctx context.Context, key string, opts *filestore.GetOptions) (io.ReadCloser, filestore.Object, error) {
	r, o, err := d.Driver.Get(ctx, key, opts)
	return struct{ io.ReadCloser }{r}, o, err
}

// The attributes and the content of a range come from two requests.
func TestChangeBeforeTheContentIsRequested(t *testing.T) {
	plain := storeWith(t, &filestore.PutOptions{CacheControl: "max-age=5", Filename: "old"})
	bucket := filestore.Wrap(plain, func(d filestore.Driver) filestore.Driver { return streaming{d} })
	s, faults := filestoretest.NewFaults(bucket)
	h := filehttp.Handler(s, &filehttp.Options{Logger: slog.New(slog.DiscardHandler)})
	onSecondCall := func(fn func() error) {
		calls := 0
		faults.Before(func(context.Context, string, string) error {
			if calls++; calls == 2 {
				return fn()
			}
			return nil
		})
	}
	onSecondCall(func() error { return errors.New("away") })
	w := call(h, "GET", "/a/k", nil, "Range", "bytes=2-4")
	require.Equal(t, 503, w.Code)
	require.Empty(t, w.Header().Get("Content-Range")+w.Header().Get("Etag")+w.Header().Get("Content-Disposition"))
	onSecondCall(func() error {
		_, err := plain.WriteFile(t.Context(), "a/k", []byte("abcdef"), nil)
		return err
	})
	w = call(h, "GET", "/a/k", nil, "Range", "bytes=2-4")
	require.Equal(t, "cde bytes 2-4/6", w.Body.String()+" "+w.Header().Get("Content-Range"))
	onSecondCall(func() error { return plain.Delete(t.Context(), "a/k") })
	require.Equal(t, 404, call(h, "GET", "/a/k", nil, "Range", "bytes=2-4").Code)
}
