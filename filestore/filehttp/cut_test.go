package filehttp_test

import (
	"compress/gzip"
	"context"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/iotest"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/filestore"
	"github.com/nines-go/nines/filestore/filehttp"
	"github.com/nines-go/nines/filestore/memstore"
)

// halfCorrupt imitates a storage that cannot read the second half of an object.
type halfCorrupt struct{ filestore.Driver }

func (d halfCorrupt) Get(ctx context.Context, key string, opts *filestore.GetOptions) (io.ReadCloser, filestore.Object, error) {
	r, o, err := d.Driver.Get(ctx, key, opts)
	half := io.LimitReader(r, o.Size/2-opts.Offset)
	return io.NopCloser(io.MultiReader(half, iotest.ErrReader(filestore.ErrCorrupt))), o, err
}

// compressing is the writer of a gzip middleware.
type compressing struct {
	http.ResponseWriter
	body *gzip.Writer
}

func (w compressing) Write(b []byte) (int, error) { return w.body.Write(b) }
func (w compressing) Unwrap() http.ResponseWriter { return w.ResponseWriter }

func (w compressing) WriteHeader(status int) {
	w.Header().Del("Content-Length")
	w.Header().Set("Content-Encoding", "gzip")
	w.ResponseWriter.WriteHeader(status)
}

func TestCutDownloadFailsUnderCompression(t *testing.T) {
	store := filestore.Wrap(memstore.Open(), func(d filestore.Driver) filestore.Driver { return halfCorrupt{d} })
	_, err := store.WriteFile(t.Context(), "export.csv", make([]byte, 1<<20), nil)
	require.NoError(t, err)

	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body := gzip.NewWriter(w)
		defer body.Close()
		filehttp.Serve(compressing{w, body}, r, store, "export.csv", &filehttp.Options{Logger: slog.New(slog.DiscardHandler)})
	}))
	defer server.Close()

	res, err := server.Client().Get(server.URL)
	if err == nil {
		defer res.Body.Close()
		_, err = io.ReadAll(res.Body)
	}
	require.Error(t, err, "half of the file looks complete")
}
