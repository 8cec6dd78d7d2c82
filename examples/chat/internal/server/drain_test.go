package server_test

import (
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/cluster/console"
	"github.com/nines-go/nines/examples/chat/internal/server"
	"github.com/nines-go/nines/examples/chat/internal/settings"
	"github.com/nines-go/nines/internal/testrig/lab"
	"github.com/nines-go/nines/internal/testrig/timing"
)

// drain sends a drain to the card, and returns the refusal or "".
func (r *running) drain(card string) (refusal string) {
	r.t.Helper()
	client := console.Client{URL: r.url + "/admin/ha/", Token: operatorToken}
	results, err := client.Act(timing.Context(r.t), console.ActionRequest{Card: card, Action: "drain", Arg: "0s"})
	require.NoError(r.t, err)
	require.Len(r.t, results, 1)
	for _, result := range results {
		refusal = result
	}
	return refusal
}

func (r *running) requirePing(code int) {
	r.t.Helper()
	newPerson(r.t, r.url).must(code, "GET", "/api/v4/system/ping", nil, nil)
}

// The command of release 0.2.0 sends its drain to the card "chat".
func TestDrainKeepsTheLastWebServer(t *testing.T) {
	t.Parallel()
	const refusal = "no other node is in service"
	for _, card := range []string{server.DrainCard, "chat"} {
		t.Run(card, func(t *testing.T) {
			t.Parallel()
			a, b := two(t, nil)
			a.awaitText("/admin/ha/status.json", `"name": "b"`)
			ann := signUp(t, a.url, "ann")

			require.Empty(t, a.drain(card))
			a.requirePing(http.StatusServiceUnavailable)
			require.Contains(t, b.drain(card), refusal)
			b.requirePing(http.StatusOK)

			// A proxy that has not noticed can still use the drained server.
			socket := ann.connect("room:lobby")
			ann.must(http.StatusCreated, "POST", "/api/v4/posts", map[string]string{"room": "lobby", "id": "1", "text": "hi"}, nil)
			timing.Eventually(t, func() bool { return len(socket.texts()) == 1 })
		})
	}

	t.Run("without a cluster", func(t *testing.T) {
		t.Parallel()
		s := start(t, config(t.TempDir()), server.Options{})
		require.Contains(t, s.drain("chat"), refusal)
		s.requirePing(http.StatusOK)
	})

	t.Run("beside a job server", func(t *testing.T) {
		t.Parallel()
		web, worker := two(t, func(cfg *settings.Config) {
			cfg.ClusterSettings.WorkerOnly = cfg.ClusterSettings.NodeName == "b"
		})
		web.awaitText("/admin/ha/status.json", `"worker": true`)
		require.Contains(t, web.drain(server.DrainCard), refusal)
		web.requirePing(http.StatusOK)
		require.Empty(t, worker.drain(server.DrainCard))
	})
}

func TestDrainInABrowser(t *testing.T) {
	chromium, err := exec.LookPath("chromium")
	lab.Need(t, "Chromium", err)
	node, err := exec.LookPath("node")
	lab.Need(t, "Node.js", err)
	playwright, err := filepath.Abs("../../../../.cache/browser/node_modules/playwright-core")
	require.NoError(t, err)
	_, err = os.Stat(playwright)
	lab.Need(t, "playwright-core (scripts/setup)", err)

	a, b := two(t, nil)
	cmd := exec.CommandContext(t.Context(), node, "testdata/drain.mjs")
	cmd.Env = append(os.Environ(), "CHROMIUM="+chromium, "PLAYWRIGHT="+playwright, "SERVER="+b.url, "TOKEN="+operatorToken)
	out, err := cmd.CombinedOutput()
	require.NoError(t, err, "%s", out)

	a.requirePing(http.StatusServiceUnavailable)
	b.requirePing(http.StatusOK)
}
