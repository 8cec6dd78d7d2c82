// Package release builds programs from the source of earlier releases, for the upgrade tests of
// every module. It has no outside dependency, so that it adds no requirement to a module.
package release

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/nines-go/nines/internal/buildflags"
)

// A Tree is the source of a release.
type Tree struct {
	Name   string // the abbreviated commit
	Number int    // 1 for the first release
	Dir    string // the root of the source
}

// List returns every release that scripts/release-tree lists, oldest first. It fails if the
// checkout lacks the Git history. Callers must not modify the result.
func List() ([]Tree, error) { return extract() }

var extract = sync.OnceValues(func() ([]Tree, error) {
	root, err := output(exec.Command("go", "list", "-m", "-f", "{{.Dir}}", "github.com/nines-go/nines"))
	if err != nil {
		return nil, err
	}
	dirs, err := output(exec.Command(filepath.Join(root, "scripts/release-tree"), "all"))
	if err != nil {
		return nil, err
	}
	var trees []Tree
	for i, dir := range strings.Split(dirs, "\n") {
		trees = append(trees, Tree{Name: filepath.Base(dir)[:7], Number: i + 1, Dir: dir})
	}
	return trees, nil
})

// Has reports whether the release has the module in a directory such as "filestore/filetus".
func (r Tree) Has(module string) bool {
	_, err := os.Stat(filepath.Join(r.Dir, module, "go.mod"))
	return err == nil
}

// Build builds a program against the release's module in a directory such as "." and writes it to
// path. The sources are a package of that module, or absolute names of files in any one directory.
//
// The race detector is left out, because a race in a release cannot be fixed any more.
func (r Tree) Build(module, path string, sources ...string) error {
	// With -trimpath, the trees share the build cache for the packages that they have in common.
	args := []string{"build", "-trimpath", "-buildvcs=false", "-ldflags=-w", "-o", path}
	cmd := exec.Command("go", slices.Concat(args, buildflags.WithoutRace(), sources)...)
	cmd.Dir = filepath.Join(r.Dir, module)
	cmd.Env = append(cmd.Environ(), "GOWORK=off", "GOFLAGS=")
	_, err := output(cmd)
	return err
}

func output(cmd *exec.Cmd) (string, error) {
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w\n%s", cmd, err, &stderr)
	}
	return strings.TrimSpace(string(out)), nil
}
