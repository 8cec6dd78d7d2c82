package lab

import (
	"os"
	"sync"
	"testing"

	"github.com/nines-go/nines/internal/engine"
)

// Need skips the test when err says why what cannot be had here, and fails it when the environment says CI=true: a machine that checks
// changes must have every server. Under go test -short it always skips, so call it before starting
// anything. Otherwise a nil err does nothing.
func Need(t testing.TB, what string, err error) {
	t.Helper()
	switch {
	case testing.Testing() && testing.Short(): // Short panics outside a test binary
		t.Skipf("%s is not used with -short", what)
	case err == nil:
	case os.Getenv("CI") == "true":
		t.Fatalf("%s is needed and CI=true: %v", what, err)
	default:
		t.Skipf("%s is not available: %v", what, err)
	}
}

// program is an engine that is looked up when the first test needs it.
type program struct {
	engine.Engine
	lookup sync.Once
	path   string // valid after need
	err    error
}

func (p *program) need(t testing.TB) {
	t.Helper()
	Need(t, p.Name, nil) // with -short, skip before the lookup runs the program
	p.lookup.Do(func() {
		found, err := p.Find()
		p.path, p.err = found.Path, err
	})
	Need(t, p.Name, p.err)
}
