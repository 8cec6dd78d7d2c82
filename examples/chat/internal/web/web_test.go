package web_test

import (
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/examples/chat/internal/web"
	"github.com/nines-go/nines/internal/testrig/lab"
	"github.com/nines-go/nines/internal/testrig/release"
)

// TestPage runs the page's parts in Node.js.
func TestPage(t *testing.T) {
	node, err := exec.LookPath("node")
	lab.Need(t, "Node.js", err)
	dir := t.TempDir()
	require.NoError(t, os.CopyFS(dir, os.DirFS("static")))
	require.NoError(t, os.CopyFS(dir, os.DirFS("testdata")))
	require.NoError(t, os.WriteFile(filepath.Join(dir, "package.json"), []byte(`{"type":"module"}`), 0o600))
	for _, script := range []string{"page.test.mjs", "timeline.test.mjs", "kept.test.mjs", "search.test.mjs"} {
		cmd := exec.CommandContext(t.Context(), node, script)
		cmd.Dir = dir
		out, err := cmd.CombinedOutput()
		assert.NoError(t, err, "%s", out)
	}
}

// TestStrictPolicyIsKept looks for what a content security policy without unsafe-inline refuses.
func TestStrictPolicyIsKept(t *testing.T) {
	inline := regexp.MustCompile(`(?i)<script(?:\s[^>]*)?>[^<]|<style|\sstyle=|\son[a-z]+=|javascript:|innerHTML|insertAdjacentHTML|\beval\(`)
	require.NoError(t, fs.WalkDir(os.DirFS("static"), ".", func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		text, err := os.ReadFile(filepath.Join("static", path))
		require.NoError(t, err)
		if filepath.Ext(path) != ".css" {
			require.Empty(t, inline.FindAllString(string(text), -1), path)
		}
		return nil
	}))
}

func TestHandler(t *testing.T) {
	for _, c := range []struct {
		method, path string
		code         int
	}{{"GET", "/", 200}, {"HEAD", "/app.js", 200}, {"GET", "/none", 404}, {"POST", "/", 405}, {"GET", "/../web.go", 404}} {
		w := httptest.NewRecorder()
		web.Handler().ServeHTTP(w, httptest.NewRequest(c.method, "http://x"+c.path, http.NoBody))
		require.Equal(t, c.code, w.Code, c.path)
	}
}

// During an upgrade, a proxy gives one page the scripts of both releases. The page stays blank if
// one of them uses a name that the other's script lacks. app.js loads new scripts with importNew.
func TestScriptsUseOnlyReleasedExports(t *testing.T) {
	previous := filepath.Join(release.Previous(t).Dir, "examples/chat/internal/web/static")
	scripts, err := filepath.Glob("static/*.js")
	require.NoError(t, err)
	require.NotEmpty(t, scripts)

	imports := regexp.MustCompile(`(?m)^import (?:\{ (.*) \}|\* as (\w+)) from "\./(.*)";$`)
	for _, script := range scripts {
		text, err := os.ReadFile(script)
		require.NoError(t, err)
		for _, m := range imports.FindAllStringSubmatch(string(text), -1) {
			names := strings.Fields(strings.ReplaceAll(m[1], ",", ""))
			if m[2] != "" {
				for _, use := range regexp.MustCompile(`[^\w./]`+m[2]+`\.(\w+)`).FindAllStringSubmatch(string(text), -1) {
					names = append(names, use[1])
				}
			}

			released, err := os.ReadFile(filepath.Join(previous, m[3]))
			require.NoError(t, err)
			for _, name := range names {
				export := regexp.MustCompile(`(?m)^export (?:async )?\w+ ` + name + `\b`)
				assert.True(t, export.Match(released), "%s uses %s of %s", script, name, m[3])
			}
		}
	}
}
