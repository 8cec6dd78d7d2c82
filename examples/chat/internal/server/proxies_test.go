package server_test

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/examples/chat/internal/server"
)

func TestVisitorsBehindAProxy(t *testing.T) {
	t.Parallel()
	for proxy, want := range map[string]struct{ code, warnings int }{
		"127.0.0.1": {http.StatusOK, 0},
		"192.0.2.1": {http.StatusTooManyRequests, 1},
	} {
		cfg := config(t.TempDir())
		cfg.ServiceSettings.TrustedProxies = []string{proxy}
		s := start(t, cfg, server.Options{})
		ann := signUp(t, s.url, "ann")
		warnings := func() int {
			res, err := operatorAt(s).http.Get(s.url + "/admin/ha/logs.json")
			require.NoError(t, err)
			defer res.Body.Close()
			text, err := io.ReadAll(res.Body)
			require.NoError(t, err)
			return strings.Count(string(text), "add it to ServiceSettings.TrustedProxies")
		}
		signIn := func(from, name, password string) int {
			body := fmt.Sprintf(`{"username":%q,"password":%q}`, name, password)
			req, err := http.NewRequest("POST", s.url+"/api/v4/users/login", strings.NewReader(body))
			require.NoError(t, err)
			req.Header = http.Header{"Content-Type": {"application/json"}, "X-Forwarded-For": {from}}
			res, err := ann.http.Do(req)
			require.NoError(t, err)
			res.Body.Close()
			return res.StatusCode
		}
		require.Zero(t, warnings())
		for i := 0; signIn("198.51.100.7:50000", fmt.Sprint("nobody", i), "a guess") != http.StatusTooManyRequests; i++ {
			require.Less(t, i, 200)
		}
		require.Equal(t, want.code, signIn("198.51.100.8:50000", "ann", "correct horse"), proxy)
		require.Equal(t, want.warnings, warnings(), proxy)
	}
}
