package gcsstore

import (
	"io/fs"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/filestore/internal/cloudtest"
	"github.com/nines-go/nines/filestore/internal/outcome"
)

func testRepeatedDelete(t *testing.T, e *emulator) {
	ctx, cfg := t.Context(), e.config(t)
	other, err := Open(ctx, cfg)
	require.NoError(t, err)
	write := func() {
		_, err := other.WriteFile(ctx, "k", []byte("text"), nil)
		assert.NoError(t, err)
	}

	// The server imitates an outage, and the condition of a deletion, which the emulator ignores.
	var failures atomic.Int64
	front := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		want := r.URL.Query().Get("ifGenerationMatch")
		switch o, err := other.Stat(ctx, "k"); {
		case r.Method == http.MethodDelete && failures.Add(-1) >= 0:
			w.WriteHeader(http.StatusServiceUnavailable)
		case err == nil && want != "" && want != o.Version:
			w.WriteHeader(http.StatusPreconditionFailed)
		default:
			e.ServeHTTP(w, r)
		}
	}))
	defer front.Close()
	cfg.Endpoint = front.URL
	s, err := Open(ctx, cfg)
	require.NoError(t, err)

	write()
	e.LoseOnce(t, cloudtest.Deletes, write)
	require.ErrorIs(t, s.Delete(ctx, "k"), outcome.ErrUnknown)
	cloudtest.RequireContent(t, other, "k", []byte("text"))

	failures.Store(2)
	require.NoError(t, s.Delete(ctx, "k"))
	_, err = other.Stat(ctx, "k")
	require.ErrorIs(t, err, fs.ErrNotExist)
}
