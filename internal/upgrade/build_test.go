package upgrade_test

import (
	"bytes"
	"fmt"
	"io/fs"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/internal/lab"
)

// version is a source tree and the programs that are built from it.
type version struct {
	name, source  string
	chat, fixture string
	env           []string
}

// The paths are valid after needBuilds.
var (
	// A data race in the release cannot be fixed any more, so it does not fail a test.
	release = &version{name: "release", env: []string{"GORACE=exitcode=0 atexit_sleep_ms=0"}}
	current = &version{name: "current", env: []string{"GORACE=halt_on_error=1 atexit_sleep_ms=0"}}

	binDir string
)

func TestMain(m *testing.M) {
	var err error
	if current.source, err = filepath.Abs("../.."); err != nil {
		log.Fatal(err)
	}
	if binDir, err = os.MkdirTemp("", "nines-upgrade-"); err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(binDir)
	m.Run()
}

func needBuilds(t *testing.T) {
	t.Helper()
	lab.Need(t, "the source of the release", findRelease())
	require.NoError(t, buildAll())
}

var findRelease = sync.OnceValue(func() error {
	var stderr bytes.Buffer
	cmd := exec.Command(filepath.Join(current.source, "scripts/release-tree"))
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return fmt.Errorf("%w: %s", err, &stderr)
	}
	release.source = strings.TrimSpace(string(out))
	return nil
})

var buildAll = sync.OnceValue(func() error {
	// Files that are named on the command line are compiled against the module in the current
	// directory, wherever they are.
	fixture, err := filepath.Glob(filepath.Join(current.source, "internal/upgrade/testdata/fixture/*.go"))
	if err != nil {
		return err
	}
	for _, v := range []*version{release, current} {
		if v.fixture, err = v.build("fixture", fixture...); err != nil {
			return err
		}
		if v.chat, err = v.build("chat", "./examples/chat"); err != nil {
			return err
		}
	}
	return trackSources()
})

// build uses the flags of the test binary, so that it shares the build cache. The race detector
// makes the programs several times slower, so only the full matrix uses it.
func (v *version) build(program string, sources ...string) (string, error) {
	path := filepath.Join(binDir, v.name+"-"+program)
	args := []string{"build", "-C", v.source, "-buildvcs=false", "-ldflags=-w", "-o", path}
	inherited := []string{"-trimpath"}
	if lab.AllEngines() {
		inherited = append(inherited, "-race", "-gcflags")
	}
	if info, ok := debug.ReadBuildInfo(); ok {
		for _, s := range info.Settings {
			if slices.Contains(inherited, s.Key) {
				args = append(args, s.Key+"="+s.Value)
			}
		}
	}
	// With the race detector, each password hash would take seconds.
	args = append(args, "-gcflags=golang.org/x/crypto/blowfish=-race=false")
	cmd := exec.Command("go", append(args, sources...)...)
	cmd.Env = append(os.Environ(), "GOWORK=off")
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build %s in %s: %w\n%s", program, v.source, err, out)
	}
	return path, nil
}

// trackSources lists every directory of the working tree, which makes its files inputs of the
// test. The test does not import the library, so go test would otherwise reuse a stale result.
func trackSources() error {
	return filepath.WalkDir(current.source, func(path string, entry fs.DirEntry, err error) error {
		if err == nil && entry.IsDir() && path != current.source && entry.Name()[0] == '.' {
			return fs.SkipDir
		}
		return err
	})
}
