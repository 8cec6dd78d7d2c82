package deploy_test

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/cluster/console"
	"github.com/nines-go/nines/internal/lab"
)

// TestPagesSurviveAKill has two pages chat through a proxy on a non-default port while the node of
// one is killed. NINES_NGINX_CONF is the absolute path of an nginx configuration to try instead of
// the project's; only its listen address and its upstream addresses, on port 8065, are replaced.
// NINES_SHOTS is a directory for screenshots.
func TestPagesSurviveAKill(t *testing.T) {
	chromium, node := program(t, "chromium"), program(t, "node")
	playwright, err := filepath.Abs("../../../.cache/browser/node_modules/playwright-core")
	require.NoError(t, err)
	_, err = os.Stat(playwright)
	lab.Need(t, "playwright-core (scripts/setup)", err)
	files := []string{"nginx.conf", "testdata/split.conf", "haproxy.cfg"}
	if file := os.Getenv("NINES_NGINX_CONF"); file != "" {
		files = []string{file}
	}
	for _, file := range files {
		t.Run(filepath.Base(file), func(t *testing.T) {
			token, proxy, shots := keygen(""), localNginx, os.Getenv("NINES_SHOTS")
			if file == "haproxy.cfg" {
				proxy = localHaproxy
			}
			if shots != "" {
				shots = filepath.Join(shots, filepath.Base(file))
			}
			conf, pids := startUpstreams(t, read(t, file), token)
			base := strings.Replace(proxy(t, conf), "127.0.0.1", "http://chat.test", 1)
			pidsJSON, err := json.Marshal(pids)
			require.NoError(t, err)
			cmd := exec.CommandContext(t.Context(), node, "testdata/pages.mjs")
			cmd.Env = append(os.Environ(), "CHROMIUM="+chromium, "PLAYWRIGHT="+playwright, "BASE="+base,
				"LINK="+console.SignInURL(base+"/admin/ha", token), "PIDS="+string(pidsJSON), "SHOTS="+shots)
			out, err := cmd.CombinedOutput()
			require.NoError(t, err, "%s", out)
			t.Logf("%s", out)
		})
	}
}
