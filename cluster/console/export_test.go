package console

import (
	"context"
	"maps"
	"slices"
	"testing"
	"time"
)

// A machine that stands still for two seconds is no fault of a node.
func init() { timeout = 20 * time.Second }

// Files is this node's part of the bundle.
func (h *Handler) Files(ctx context.Context) map[string][]byte { return h.files(ctx) }

// MaxBundleFile is where a file is cut off.
const MaxBundleFile = maxBundleFile

// Routes returns the names of all routes.
func Routes() []string { return slices.Sorted(maps.Keys(routes)) }

// SearchInSteps makes each request of the job browser read only one window of IDs during a test.
func SearchInSteps(t *testing.T, window int64) {
	oldWindow, oldTime := jobWindow, jobSearchTime
	jobWindow, jobSearchTime = window, 0
	t.Cleanup(func() { jobWindow, jobSearchTime = oldWindow, oldTime })
}
