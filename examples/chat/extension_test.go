package main_test

import (
	"encoding/json"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// extend installs an extension on one of three running servers, and upgrades, removes and installs
// it again on others: the pages of all have it while it is enabled.
func extend(t *testing.T, servers []*process) {
	t.Helper()
	chat := func(code, server int, args ...string) string {
		t.Helper()
		got, out, stderr := run(t, nil, append(append([]string{"extension"}, args...), "-config", servers[server].file)...)
		require.Equal(t, code, got, "%v:\n%s%s", args, out, stderr)
		return out + stderr
	}
	who := signUp(t, servers[0].url, "extender")
	get := func(url string) (int, string) {
		req, err := http.NewRequest("GET", url, nil)
		require.NoError(t, err)
		req.AddCookie(who.cookie)
		res, err := who.http.Do(req)
		require.NoError(t, err)
		defer res.Body.Close()
		text, err := io.ReadAll(res.Body)
		require.NoError(t, err)
		return res.StatusCode, string(text)
	}
	// everywhere waits until the pages of each server get that version, and its script; "" is none.
	everywhere := func(version string) {
		t.Helper()
		script, err := os.ReadFile("extensions/dice/dice.js")
		require.NoError(t, err)
		for _, s := range servers {
			require.Eventually(t, func() bool {
				var has struct {
					List []struct{ ID, Version, Script string }
				}
				code, text := get(s.url + "/api/v4/extensions")
				if code != http.StatusOK || json.Unmarshal([]byte(text), &has) != nil {
					return false
				}
				if version == "" || len(has.List) != 1 {
					return version == "" && len(has.List) == 0
				}
				code, text = get(s.url + has.List[0].Script)
				return has.List[0].Version == version && code == http.StatusOK && text == string(script)
			}, long, 20*time.Millisecond, "%s has not %q", s.name, version)
		}
	}
	next := t.TempDir()
	require.NoError(t, os.CopyFS(next, os.DirFS("extensions/dice")))
	manifest := filepath.Join(next, "extension.json")
	require.NoError(t, os.WriteFile(manifest, []byte(strings.Replace(string(read(t, manifest)), "1.0.0", "2.0.0", 1)), 0o600))

	require.Contains(t, chat(0, 0, "install", "extensions/dice"), "dice 1.0.0 is installed and disabled")
	everywhere("")
	chat(0, 1, "enable", "dice")
	everywhere("1.0.0")
	require.Contains(t, chat(0, 2, "install", next), "dice 2.0.0 is installed and enabled")
	everywhere("2.0.0")
	require.Equal(t, 3, strings.Count(chat(0, 0, "list"), "2.0.0"))
	for _, notNewer := range []string{next, "extensions/dice"} {
		require.Contains(t, chat(0, 0, "install", notNewer), "is installed and disabled")
		everywhere("")
		chat(0, 2, "enable", "dice")
	}
	everywhere("1.0.0")
	chat(0, 1, "remove", "dice")
	everywhere("")
	require.Contains(t, chat(0, 0, "install", next), "dice 2.0.0 is installed and disabled")
	chat(0, 2, "remove", "dice")

	require.Contains(t, chat(1, 0, "enable", "frob"), `no extension "frob" is installed`)
	require.Contains(t, chat(1, 0, "install", "extensions"), "no extension.json at its top")
	require.Contains(t, chat(1, 0, "install", "none"), `"none" cannot be read`)
}
