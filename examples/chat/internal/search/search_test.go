package search

import (
	"io"
	"log/slog"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/examples/chat/internal/settings"
)

// flakyEngine imitates an empty engine whose searches can fail.
type flakyEngine struct{ failing atomic.Bool }

func (e *flakyEngine) RoundTrip(r *http.Request) (*http.Response, error) {
	if e.failing.Load() && strings.HasSuffix(r.URL.Path, "/_search") {
		return nil, io.ErrUnexpectedEOF
	}
	body := `{"hits": {"total": {"value": 0}, "hits": []}}`
	if strings.HasSuffix(r.URL.Path, "/_mapping") {
		body = "{}"
	}
	return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(strings.NewReader(body))}, nil
}

func TestCheckFollowsTheEngineWithoutSearches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, engine := t.Context(), &flakyEngine{}
		x := New(settings.Default().ElasticsearchSettings, nil, slog.New(slog.DiscardHandler))
		x.engine.http.Transport = engine
		go x.Watch(ctx)
		engine.failing.Store(true)
		_, upTo, err := x.searchIndexed(ctx, "ann", "", []string{"word"}, 1)
		require.NoError(t, err)
		require.Zero(t, upTo)
		time.Sleep(time.Hour)
		require.Error(t, x.Check(ctx))
		engine.failing.Store(false)
		time.Sleep(2 * searchBackoff)
		require.NoError(t, x.Check(ctx))
	})
}
