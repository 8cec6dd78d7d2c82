package doctest

import (
	"archive/zip"
	"crypto/sha256"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/internal/buildflags"
)

// content reads the files of the module, by path.
func content(t *testing.T) map[string][]byte {
	t.Helper()
	files, tree := map[string][]byte{}, os.DirFS(root)
	require.NoError(t, fs.WalkDir(tree, ".", func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir():
			_, missing := fs.Stat(tree, path+"/go.mod") // a module of its own
			if path != "." && (strings.HasPrefix(entry.Name(), ".") || missing == nil) {
				return fs.SkipDir
			}
			return nil
		case !entry.Type().IsRegular():
			return nil
		}
		files[path], err = fs.ReadFile(tree, path)
		return err
	}))
	return files
}

// publish lays the module out as a proxy serves it, and returns its version, which is another one
// whenever a file is.
func publish(t *testing.T, proxy string) (version string) {
	t.Helper()
	files, sum := content(t), sha256.New()
	paths := slices.Sorted(maps.Keys(files))
	for _, path := range paths {
		fmt.Fprintf(sum, "%s %d\n%s", path, len(files[path]), files[path])
	}
	version = fmt.Sprintf("v0.0.1-test.x%x", sum.Sum(nil)[:8])
	dir := filepath.Join(proxy, module, "@v")
	require.NoError(t, os.MkdirAll(dir, 0o755))
	for name, text := range map[string]string{"list": version + "\n", version + ".info": `{"Version":"` + version + `"}`, version + ".mod": string(files["go.mod"])} {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
	}
	file, err := os.Create(filepath.Join(dir, version+".zip"))
	require.NoError(t, err)
	archive := zip.NewWriter(file)
	for _, path := range paths {
		to, err := archive.Create(module + "@" + version + "/" + path)
		require.NoError(t, err)
		_, err = to.Write(files[path])
		require.NoError(t, err)
	}
	require.NoError(t, archive.Close())
	require.NoError(t, file.Close())
	return version
}

// userEnv returns an environment in which the go command finds the working tree as a published
// module. Its dependencies come from the module cache, so their compiled packages are reused.
func userEnv(t *testing.T) []string {
	out, err := exec.Command("go", "env", "GOMODCACHE").Output()
	require.NoError(t, err)
	cache, proxy := strings.TrimSpace(string(out)), t.TempDir()
	downloads := filepath.Join(cache, "cache", "download")
	version := publish(t, proxy)
	t.Cleanup(func() {
		require.NoError(t, os.RemoveAll(filepath.Join(cache, module+"@"+version)))
		left, err := filepath.Glob(filepath.Join(downloads, module, "@v", version+".*"))
		require.NoError(t, err)
		for _, file := range left {
			require.NoError(t, os.Remove(file))
		}
	})
	// This downloads the modules that only go mod tidy needs. Its verdict is for make check.
	_ = exec.Command("go", "-C", root, "mod", "tidy", "-diff").Run()
	flags := append(buildflags.Same(), "-modcacherw", "-buildvcs=false", "-ldflags=-w")
	return append(os.Environ(), "GOWORK=off", "GOSUMDB=off", "GOFLAGS='"+strings.Join(flags, "' '")+"'",
		"GOPROXY=file://"+proxy+",file://"+downloads)
}
