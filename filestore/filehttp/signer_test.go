package filehttp_test

import (
	"bytes"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/filestore"
	"github.com/nines-go/nines/filestore/dirstore"
	"github.com/nines-go/nines/filestore/filehttp"
	"github.com/nines-go/nines/filestore/filestoretest"
	"github.com/nines-go/nines/filestore/internal/nastest"
)

// node opens dir with a signer that has one key for each seed.
func node(t *testing.T, dir string, seeds ...byte) (*filestore.Store, http.Handler) {
	cfg := filehttp.SignerConfig{BaseURL: "https://example.com/app/links", MaxUpload: 8}
	for _, seed := range seeds {
		cfg.Keys = append(cfg.Keys, bytes.Repeat([]byte{seed}, 32))
	}
	signer, err := filehttp.NewSigner(cfg)
	require.NoError(t, err)
	s, err := dirstore.Open(t.Context(), dirstore.Config{Dir: dir, Signer: signer})
	require.NoError(t, err)
	t.Cleanup(func() { s.Close() })
	return s, signer.Handler(s)
}

func sign(t *testing.T, s *filestore.Store, key string, opts filestore.SignOptions) string {
	link, err := s.SignedURL(t.Context(), key, &opts)
	require.NoError(t, err)
	return link
}

func TestSignedDownload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const key = "é ?#%2F+/doc"
		dir := nastest.Scratch(t)
		s, _ := node(t, dir, 1)
		_, rotated := node(t, dir, 2, 1)
		_, revoked := node(t, dir, 2)
		view, err := s.Sub("links")
		require.NoError(t, err)
		_, err = view.WriteFile(t.Context(), key, []byte("text"), &filestore.PutOptions{Filename: "отчёт"})
		require.NoError(t, err)
		link := sign(t, view, key, filestore.SignOptions{TTL: time.Minute, Inline: true, ContentType: "text/plain"})
		for _, prefix := range []string{"", "/app", "/app/links", "/app/links/"} {
			w := call(http.StripPrefix(prefix, rotated), "GET", link, nil)
			require.Equal(t, "text", w.Body.String())
			require.Equal(t, "inline отчёт", disposition(t, w))
		}
		for old, altered := range map[string]string{
			"/doc": "/other", "expires=": "expires=1", "plain": "html", "inline=1": "", "?": "?name=x&",
			"signature": "x",
		} {
			require.Equal(t, 403, call(rotated, "GET", strings.Replace(link, old, altered, 1), nil).Code, old)
		}
		require.Equal(t, 200, call(rotated, "HEAD", link, nil).Code)
		require.Equal(t, 403, call(rotated, "PUT", link, nil).Code)
		require.Equal(t, 403, call(revoked, "GET", link, nil).Code)
		<-time.After(time.Minute + time.Second)
		require.Equal(t, 403, call(rotated, "GET", link, nil).Code)
	})
}

func TestSignedUpload(t *testing.T) {
	s, h := node(t, nastest.Scratch(t), 1)
	link := sign(t, s, "k", filestore.SignOptions{Method: "PUT", Size: 4, ContentType: "a/b", Filename: "é"})
	for body, status := range map[string]int{"four": 200, "two": 400, "": 400, "longer": 413} {
		for _, r := range []io.Reader{strings.NewReader(body), io.MultiReader(strings.NewReader(body))} {
			require.Equal(t, status, call(h, "PUT", link, r, "Content-Type", "a/b").Code, body)
		}
	}
	require.Equal(t, 403, call(h, "PUT", link, strings.NewReader("html"), "Content-Type", "text/html").Code)
	require.Equal(t, 403, call(h, "GET", link, nil).Code)
	large := strings.NewReader("123456789")
	require.Equal(t, 413, call(h, "PUT", sign(t, s, "k", filestore.SignOptions{Method: "PUT"}), large).Code)
	require.Equal(t, 9, large.Len(), "the body is not read")

	w := call(h, "GET", sign(t, s, "k", filestore.SignOptions{}), nil)
	require.Equal(t, "four", w.Body.String())
	require.Equal(t, "attachment é", disposition(t, w))
}

func TestDirectoryWithLinksConforms(t *testing.T) {
	filestoretest.Run(t, func(t *testing.T) *filestore.Store {
		mux := http.NewServeMux()
		server := httptest.NewServer(mux)
		t.Cleanup(server.Close)
		signer, err := filehttp.NewSigner(filehttp.SignerConfig{BaseURL: server.URL, Keys: [][]byte{make([]byte, 32)}})
		require.NoError(t, err)
		s, err := dirstore.Open(t.Context(), dirstore.Config{Dir: nastest.Scratch(t), Signer: signer})
		require.NoError(t, err)
		t.Cleanup(func() { s.Close() })
		mux.Handle("/", signer.Handler(s))
		return s
	})
}

func TestSignerConfigErrors(t *testing.T) {
	_, err := filehttp.NewSigner(filehttp.SignerConfig{BaseURL: "example.com/x", Keys: [][]byte{{1}}, MaxUpload: -1})
	for _, field := range []string{"BaseURL", "Keys[0]", "MaxUpload"} {
		require.ErrorContains(t, err, field)
	}
}
