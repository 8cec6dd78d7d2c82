package lab

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/nines-go/nines/internal/engine"
)

// Need skips the test if err, the reason why a requirement is missing, is not nil. With CI=true it
// fails the test instead, because a machine that checks changes must have every server. Under go
// test -short it always skips, so call it before starting anything.
func Need(t testing.TB, what string, err error) {
	t.Helper()
	switch {
	case testing.Testing() && testing.Short(): // Short panics outside a test binary
		t.Skipf("%s is not used with -short", what)
	case err == nil:
	case os.Getenv("CI") == "true":
		t.Fatalf("%s is needed and CI=true: %v", what, err)
	default:
		if err := recordSkip(what, t.Name()); err != nil {
			t.Errorf("cannot record that the test is skipped: %v", err)
		}
		t.Skipf("%s is not available: %v", what, err)
	}
}

var recorded sync.Map // the lines of recordSkip

// recordSkip names a skipped test. It appends a line to the file that LAB_SKIPPED names, from which
// scripts/test makes a list, or else announces it. Subtests count as their top-level test.
func recordSkip(what, test string) error {
	test, _, inPart := strings.Cut(test, "/")
	if inPart {
		test += " (some cases)"
	}
	test = strings.TrimSuffix(filepath.Base(os.Args[0]), ".test") + "." + test
	line := fmt.Sprintf("%s is not available:\t%s\n", what, test)
	if _, again := recorded.LoadOrStore(line, true); again {
		return nil
	}
	path := os.Getenv("LAB_SKIPPED")
	if path == "" {
		announce(fmt.Sprintf("skip\t%s: %s is not available", test, what))
		return nil
	}
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	_, err = f.WriteString(line)
	return errors.Join(err, f.Close())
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
