package lab

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"runtime/debug"
	"strings"
)

// Build builds a main package of this module into dir and returns the program's path. It uses the
// flags of this test binary, so that their common packages are not compiled again.
func Build(dir, pkg string) (path string, err error) {
	path = filepath.Join(dir, "program")
	args := append([]string{"build", "-buildvcs=false", "-ldflags=-w", "-o", path}, BuildFlags()...)
	if out, err := exec.Command("go", append(args, pkg)...).CombinedOutput(); err != nil {
		return "", fmt.Errorf("lab: build %s: %w\n%s", pkg, err, out)
	}
	return path, nil
}

// BuildFlags returns the flags with which the go command reuses what it compiled for this test
// binary.
func BuildFlags() (flags []string) {
	if info, ok := debug.ReadBuildInfo(); ok {
		for _, s := range info.Settings {
			// A binary records only its last -gcflags, and scripts/test passes this one before it.
			if s.Key == "-gcflags" && strings.HasSuffix(s.Value, "=-race=false") {
				flags = append(flags, "-gcflags=golang.org/x/crypto/blowfish=-race=false")
			}
			switch s.Key {
			case "-race", "-gcflags", "-trimpath":
				flags = append(flags, s.Key+"="+s.Value)
			}
		}
	}
	return flags
}
