package drills

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/internal/buildflags"
	"github.com/nines-go/nines/internal/lab"
	"github.com/nines-go/nines/internal/upgrade/release"
)

// A version of the library is the working tree, the previous release, or the commit of a release.
const (
	current  = "current"
	previous = "previous"
)

// firstWithForwarder is the number of the release that adds package forward.
const firstWithForwarder = 6

// A builder builds each variant of the program once, when the first cell needs it.
type builder struct {
	dir    string
	builds sync.Map // of func() error, by path
}

// program returns the path of the program for a version and a setup.
func (b *builder) program(t *testing.T, version string, s setup) string {
	module, omit := ".", "redis.go"
	if s.redis {
		module, omit = "wsfanout/redisbroker", "pgx.go"
	}
	sources := slices.DeleteFunc(sourcesFor(t, version), func(file string) bool { return filepath.Base(file) == omit })
	path := filepath.Join(b.dir, version+"-without-"+strings.TrimSuffix(omit, ".go"))
	build := func() error { return buildCurrent(module, path, sources) }
	if version != current {
		tree := findRelease(t, version)
		build = func() error { return tree.Build(module, path, sources...) }
	}
	once, _ := b.builds.LoadOrStore(path, sync.OnceValue(build))
	require.NoError(t, once.(func() error)())
	return path
}

// sourcesFor returns the program's files. One whose name ends in _since6.go needs the sixth
// release.
func sourcesFor(t *testing.T, version string) []string {
	dir, err := filepath.Abs("testdata/program")
	require.NoError(t, err)
	entries, err := os.ReadDir(dir)
	require.NoError(t, err)
	var files []string
	for _, entry := range entries {
		since := 0
		_, suffix, _ := strings.Cut(entry.Name(), "_since")
		_, _ = fmt.Sscanf(suffix, "%d.go", &since)
		if isAtLeast(t, version, since) {
			files = append(files, filepath.Join(dir, entry.Name()))
		}
	}
	return files
}

// isAtLeast reports whether a version has the API of the release with the given number.
func isAtLeast(t *testing.T, version string, number int) bool {
	return version == current || findRelease(t, version).Number >= number
}

func findRelease(t *testing.T, version string) release.Tree {
	trees, err := release.List()
	lab.Need(t, "the Git history", err)
	for _, tree := range slices.Backward(trees) {
		if version == previous || strings.HasPrefix(version, tree.Name) {
			return tree
		}
	}
	t.Fatalf("there is no release %q: use current, previous or a commit from scripts/release-tree", version)
	return release.Tree{}
}

func buildCurrent(module, path string, sources []string) error {
	args := []string{"build", "-buildvcs=false", "-ldflags=-w", "-o", path}
	cmd := exec.Command("go", slices.Concat(args, buildflags.Same(), sources)...)
	cmd.Dir = filepath.Join("../..", module)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("build the program: %w\n%s", err, out)
	}
	return nil
}
