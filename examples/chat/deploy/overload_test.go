package deploy_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/internal/testrig/timing"
)

// The servers are an imitation that refuses every call of the API.
func TestHaproxyDoesNotMultiplyAnOverload(t *testing.T) {
	t.Parallel()
	var attempts atomic.Int64
	full := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/api/v4/rooms" {
			attempts.Add(1)
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		fmt.Fprint(w, `{"status":"OK"}`) // The proxy's check reads this.
	}))
	defer full.Close()
	proxy := localHaproxy(t, upstreamAddr.ReplaceAllString(read(t, "haproxy.cfg"), full.Listener.Addr().String()))
	call := func() int64 {
		res, err := http.Get("http://" + proxy + "/api/v4/rooms")
		require.NoError(t, err)
		require.NoError(t, res.Body.Close())
		require.Equal(t, http.StatusServiceUnavailable, res.StatusCode)
		return attempts.Swap(0)
	}
	require.EqualValues(t, 4, call(), "a single refusal is retried")
	timing.Eventually(t, func() bool {
		for range 30 {
			call()
		}
		return call() == 1
	})
}
