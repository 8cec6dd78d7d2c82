package console_test

import (
	"archive/zip"
	"bytes"
	"io"
	"net/http"
	"net/http/httptest"
	"path"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/cluster/clustertest"
	"github.com/nines-go/nines/cluster/console"
)

func TestClient(t *testing.T) {
	simulated(t, func(t *testing.T, net *clustertest.Network) {
		both := pair(t, net, func(_ int, p *console.Config) { p.Authorize = console.RequireToken(token) })
		a, b, ctx := both[0], both[1], t.Context()
		c := &console.Client{URL: a.page.URL + "/ha", Token: token + "\n"}

		s := must(c.Status(ctx))
		require.Equal(t, a.ID(), s.Node)
		require.Equal(t, b.ID(), s.Nodes[1].ID)
		require.Equal(t, a.ID(), s.Nodes[1].Links[0].Peer)
		var files struct {
			Open int `json:"open_conns"`
		}
		require.True(t, s.Nodes[1].Stats("files", &files))
		require.Equal(t, 3, files.Open)
		require.False(t, s.Nodes[1].Stats("missing", &files))

		say := console.ActionRequest{Card: "files", Action: "say", Node: b.ID()}
		require.Contains(t, must(c.Act(ctx, say))[b.ID()], "nothing was said")
		say.Arg = "hello"
		require.Equal(t, map[string]string{b.ID(): ""}, must(c.Act(ctx, say)))
		require.NotEmpty(t, must(c.Forget(ctx, b.ID()))[a.ID()], "a live member cannot be forgotten")

		archive := must(c.Bundle(ctx))
		require.NotEmpty(t, must(zip.NewReader(bytes.NewReader(archive), int64(len(archive)))).File)

		c.Token = "wrong"
		_, err := c.Status(ctx)
		var refused *console.ResponseError
		require.ErrorAs(t, err, &refused)
		require.Equal(t, http.StatusUnauthorized, refused.StatusCode)
	})
}

func TestClientRecognizesAWrongURL(t *testing.T) {
	for _, body := range []string{"", "{}", "<html>"} {
		other := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			_, _ = io.WriteString(w, body)
		}))
		defer other.Close()
		host := other.Listener.Addr().String()
		for _, url := range []string{"http://a:canary@" + host, "a:canary@" + host, "http://a:canary@127.0.0.1:port", other.URL + "/#token=canary", ""} {
			c := &console.Client{URL: url}
			_, statusErr := c.Status(t.Context())
			_, actErr := c.Act(t.Context(), console.ActionRequest{})
			_, bundleErr := c.Bundle(t.Context())
			for _, err := range []error{statusErr, actErr, bundleErr} {
				require.ErrorContains(t, err, "URL", url)
				require.NotContains(t, err.Error(), "canary")
			}
		}
	}
}

func TestClientSaysWhenAnOutcomeIsUnknown(t *testing.T) {
	act := func(url string) error {
		_, err := (&console.Client{URL: url}).Act(t.Context(), console.ActionRequest{})
		require.Error(t, err)
		return err
	}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch path.Dir(r.URL.Path) {
		case "/proxy":
			w.WriteHeader(http.StatusGatewayTimeout)
		case "/refusal":
			w.WriteHeader(http.StatusForbidden)
		default:
			panic(http.ErrAbortHandler)
		}
	}))
	defer server.Close()

	const unknown = "the outcome is unknown"
	require.ErrorContains(t, act(server.URL+"/cut"), unknown)
	require.ErrorContains(t, act(server.URL+"/proxy"), unknown)
	require.NotContains(t, act(server.URL+"/refusal").Error(), unknown)
	require.NotContains(t, act("http://127.0.0.1:0").Error(), unknown, "nothing was sent")

	_, err := (&console.Client{URL: server.URL + "/proxy"}).Status(t.Context())
	require.NotContains(t, err.Error(), unknown, "a read changes nothing")
}
