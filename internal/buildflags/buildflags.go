// Package buildflags gives tests that build programs the flags with which the go command reuses
// what it compiled for the test binary. It knows the flags that scripts/test passes.
package buildflags

import (
	"runtime/debug"
	"slices"
	"strings"
)

// Same returns the flags of this test binary.
func Same() (flags []string) {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return nil
	}
	for _, s := range info.Settings {
		switch {
		// A binary records only its last -gcflags, from which the earlier ones follow.
		case s.Key == "-gcflags" && strings.HasSuffix(s.Value, "-dwarf=false"):
			flags = append(flags, "-gcflags=all=-dwarf=false")
		case s.Key == "-gcflags" && strings.HasSuffix(s.Value, "=-race=false"):
			flags = append(flags, "-gcflags=golang.org/x/crypto/blowfish=-race=false", "-gcflags="+s.Value)
		case s.Key == "-gcflags", s.Key == "-race", s.Key == "-trimpath":
			flags = append(flags, s.Key+"="+s.Value)
		}
	}
	return flags
}

// Race reports whether this test binary has the race detector.
func Race() bool { return slices.Contains(Same(), "-race=true") }

// WithoutRace is like Same, for a program that is always built without the race detector.
func WithoutRace() []string {
	if Race() {
		return nil
	}
	return Same()
}
