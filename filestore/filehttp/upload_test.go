package filehttp_test

import (
	"bytes"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/filestore"
	"github.com/nines-go/nines/filestore/filehttp"
	"github.com/nines-go/nines/filestore/filestoretest"
	"github.com/nines-go/nines/filestore/memstore"
)

func TestUploadIsBlamedOnTheSideThatFailed(t *testing.T) {
	failingAfter := func(text string, err error) io.Reader {
		return io.MultiReader(strings.NewReader(text), iotest.ErrReader(err))
	}
	for name, c := range map[string]struct {
		body   io.Reader
		fault  error
		status int
	}{
		"complete":           {strings.NewReader("text"), nil, http.StatusOK},
		"storage is cut":     {strings.NewReader("text"), io.ErrUnexpectedEOF, http.StatusServiceUnavailable},
		"damaged in transit": {strings.NewReader("text"), filestore.ErrCorrupt, http.StatusServiceUnavailable},
		"wrong store":        {strings.NewReader("text"), filestore.ErrNotShared, http.StatusServiceUnavailable},
		"body is cut":        {failingAfter("te", io.ErrUnexpectedEOF), nil, http.StatusBadRequest},
		"body is malformed":  {failingAfter("te", errors.New("invalid chunk")), nil, http.StatusBadRequest},
		"body is short":      {failingAfter("te", io.EOF), nil, http.StatusBadRequest},
	} {
		t.Run(name, func(t *testing.T) {
			signer, err := filehttp.NewSigner(filehttp.SignerConfig{
				BaseURL: "/files/",
				Keys:    [][]byte{bytes.Repeat([]byte{1}, 32)},
				Logger:  slog.New(slog.DiscardHandler),
			})
			require.NoError(t, err)
			store, faults := filestoretest.NewFaults(memstore.Open())
			if c.fault != nil {
				faults.Fail(c.fault, "put")
			}
			link, err := signer.SignedURL(t.Context(), "k", &filestore.SignOptions{Method: "PUT", Size: 4})
			require.NoError(t, err)

			w := httptest.NewRecorder()
			signer.Handler(store).ServeHTTP(w, httptest.NewRequest("PUT", link, c.body))
			require.Equal(t, c.status, w.Code, w.Body)
		})
	}
}
