package demo_test

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/examples/chat/internal/demo"
	"github.com/nines-go/nines/internal/testrig/lab"
)

// browserEnv returns the environment of a script that drives Chromium.
func browserEnv(t *testing.T) []string {
	chromium, err := exec.LookPath("chromium")
	lab.Need(t, "Chromium", err)
	_, err = exec.LookPath("node")
	lab.Need(t, "Node.js", err)
	playwright, err := filepath.Abs("../../../../.cache/browser/node_modules/playwright-core")
	require.NoError(t, err)
	_, err = os.Stat(playwright)
	lab.Need(t, "playwright-core (scripts/setup)", err)
	return append(os.Environ(), "CHROMIUM="+chromium, "PLAYWRIGHT="+playwright)
}

// The scenarios share a cluster, and each leaves it whole. NINES_SHOTS is a folder for screenshots.
// The test runs alone, because the proxy cuts the requests of a node that is slow.
func TestScenariosInABrowser(t *testing.T) {
	env := browserEnv(t)
	c := launch(t)
	env = append(env, "CHAT="+c.URL(), "CONSOLE="+c.ConsoleURL())
	for _, name := range []string{"windows", "reload", "paste", "runNow", "missed", "outage", "upload", "navigation", "kept"} {
		t.Run(name, func(t *testing.T) { play(t, c, env, name) })
	}
}

// play runs a scenario, and presses the keys that it asks for.
func play(t *testing.T, c *demo.Cluster, env []string, name string) {
	defer func() { // A scenario that fails may leave nodes down.
		for i, state := range c.States() {
			if state == "killed" {
				require.NoError(t, c.Key(t.Context(), fmt.Sprint("r ", i+1)))
			}
		}
		settled(t, c)
	}()

	var stderr strings.Builder
	cmd := exec.CommandContext(t.Context(), "node", "testdata/scenarios.mjs", name)
	cmd.Env = env
	cmd.Stderr = &stderr
	in, err := cmd.StdinPipe()
	require.NoError(t, err)
	out, err := cmd.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())

	for lines := bufio.NewScanner(out); lines.Scan(); {
		if lines.Text() == "settle" {
			settled(t, c)
		} else {
			require.NoError(t, c.Key(t.Context(), lines.Text()))
		}
		_, err := fmt.Fprintln(in)
		require.NoError(t, err)
	}
	err = cmd.Wait()
	require.NoError(t, err, stderr.String())
}
