package server_test

import (
	"bufio"
	"database/sql"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/examples/chat/internal/server"
	"github.com/nines-go/nines/internal/testrig/lab"
	"github.com/nines-go/nines/internal/testrig/release"
)

// TestPageInABrowser runs each scenario of testdata/page.mjs on a server of its own. NINES_SHOTS is
// a folder for screenshots.
func TestPageInABrowser(t *testing.T) {
	for _, name := range []string{"results", "hit", "absence", "outage", "kept", "users", "storage", "reading"} {
		t.Run(name, func(t *testing.T) { playPage(t, name) })
	}
	t.Run("upgrade", func(t *testing.T) {
		previous := filepath.Join(release.Previous(t).Dir, "examples/chat/internal/web/static")
		playPage(t, "upgrade", previous)
	})
}

// playPage runs a scenario, and stops the server, starts it, or runs SQL when the scenario says so.
func playPage(t *testing.T, args ...string) {
	chromium, err := exec.LookPath("chromium")
	lab.Need(t, "Chromium", err)
	node, err := exec.LookPath("node")
	lab.Need(t, "Node.js", err)
	playwright, err := filepath.Abs("../../../../.cache/browser/node_modules/playwright-core")
	require.NoError(t, err)
	_, err = os.Stat(playwright)
	lab.Need(t, "playwright-core (scripts/setup)", err)

	cfg := config(t.TempDir())
	var chat atomic.Pointer[running]
	chat.Store(start(t, cfg, server.Options{}))
	db, err := sql.Open("sqlite", cfg.SqlSettings.DataSource)
	require.NoError(t, err)
	defer db.Close()

	// The proxy keeps the page's address when the server restarts on another port.
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		up := chat.Load()
		if up == nil {
			http.Error(w, "the server is down", http.StatusBadGateway)
			return
		}
		forward := httputil.ReverseProxy{
			Rewrite: func(r *httputil.ProxyRequest) {
				r.Out.URL.Scheme = "http"
				r.Out.URL.Host = strings.TrimPrefix(up.url, "http://")
			},
			ErrorLog: slog.NewLogLogger(slog.DiscardHandler, slog.LevelDebug),
		}
		forward.ServeHTTP(w, r)
	}))
	defer proxy.Close()

	var stderr strings.Builder
	cmd := exec.CommandContext(t.Context(), node, append([]string{"testdata/page.mjs"}, args...)...)
	cmd.Env = append(os.Environ(), "CHROMIUM="+chromium, "PLAYWRIGHT="+playwright, "CHAT="+proxy.URL)
	cmd.Stderr = &stderr
	in, err := cmd.StdinPipe()
	require.NoError(t, err)
	out, err := cmd.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())

	for lines := bufio.NewScanner(out); lines.Scan(); {
		var command string
		require.NoError(t, json.Unmarshal(lines.Bytes(), &command))
		switch command {
		case "stop":
			stopping := chat.Swap(nil)
			stopping.stop()
			require.NoError(t, <-stopping.done)
			stopping.done <- nil // for its cleanup
		case "start":
			chat.Store(start(t, cfg, server.Options{}))
		default:
			_, err := db.ExecContext(t.Context(), command)
			require.NoError(t, err)
		}
		_, err := fmt.Fprintln(in)
		require.NoError(t, err)
	}
	err = cmd.Wait()
	require.NoError(t, err, stderr.String())
}
