// Package bubble runs tests in simulated time on one processor.
//
// The runtime of Go 1.26 has one context of the race detector for all timers of a bubble, and uses it on every thread that finds one of them due. Where
// many are due at the same moment, as those of several nodes are, the detector now and then ends the process (https://go.dev/issue/78156). It finds
// races on one processor all the same: it looks at what orders two accesses, not at whether they met.
package bubble

import (
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
)

var (
	mu      sync.Mutex
	running int // bubbles
	procs   int // GOMAXPROCS before the first of them
)

// Test is synctest.Test, with GOMAXPROCS 1 for the whole process meanwhile. Parallel tests may call it.
func Test(t *testing.T, fn func(t *testing.T)) {
	t.Helper()
	mu.Lock()
	if running++; running == 1 {
		procs = runtime.GOMAXPROCS(1)
	}
	mu.Unlock()
	defer func() {
		mu.Lock()
		defer mu.Unlock()
		if running--; running == 0 {
			runtime.GOMAXPROCS(procs)
		}
	}()
	synctest.Test(t, fn)
}
