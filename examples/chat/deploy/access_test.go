package deploy_test

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"
)

// request sends a request for a host name and does not follow redirects.
func request(t *testing.T, url, host, token string) *http.Response {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
	require.NoError(t, err)
	req.Host = host
	req.Header.Set("Authorization", "Bearer "+token)
	res, err := http.DefaultTransport.RoundTrip(req)
	require.NoError(t, err)
	require.NoError(t, res.Body.Close())
	return res
}

// The token protects the console behind every proxy on the same host.
func TestConsoleBehindASameHostProxy(t *testing.T) {
	t.Parallel()
	program(t, "nginx")
	token := keygen("")
	node, _ := startUpstreams(t, "127.0.0.1:8065", token)
	nginx := func(more string) string {
		return localNginx(t, "server { location / { proxy_pass http://"+node+"; "+more+" } }")
	}
	haproxy := func(more string) string {
		return localHaproxy(t, "listen chat\nmode http\nbind :80\nserver node "+node+"\n"+more+"\n")
	}
	for _, c := range []struct {
		name, addr, host string
	}{
		{"nginx, HTTP/1.0", nginx("proxy_http_version 1.0;"), "localhost"},
		{"nginx, HTTP/1.1", nginx("proxy_http_version 1.1;"), "chat.test"},
		{"haproxy, public name", haproxy(""), "chat.test"},
		{"haproxy, local name", haproxy(""), "localhost"},
		{"haproxy, forwardfor", haproxy("option forwardfor"), "localhost"},
	} {
		at := "http://" + c.addr + "/admin/ha/"
		for _, name := range []string{"status.json", "logs.json", "settings.json"} {
			require.Equal(t, http.StatusUnauthorized, request(t, at+name, c.host, "").StatusCode, c.name)
			require.Equal(t, http.StatusOK, request(t, at+name, c.host, token).StatusCode, c.name)
		}
	}

	// compose.yaml publishes nginx on another port than it listens on, which a redirect must keep.
	shipped := localNginx(t, upstreamAddr.ReplaceAllString(read(t, "nginx.conf"), node))
	require.Equal(t, "/admin/ha/", request(t, "http://"+shipped+"/admin/ha", "localhost:8080", "").Header.Get("Location"))
}
