package jobs_test

import (
	"context"
	"runtime"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/jobs"
)

// TestWorkerEndsItsGoroutine: runtime.Goexit is an attempt that failed, and its place is free again.
func TestWorkerEndsItsGoroutine(t *testing.T) {
	t.Parallel()
	driver, dsn := sqlite(t)
	b := &bench{t: t, driver: driver, dsn: dsn}
	r := b.runner(func(cfg *jobs.Config) { cfg.Queues = map[string]int{"default": 1} })
	addNote(t, r, func(context.Context, *jobs.Job[note]) error {
		runtime.Goexit()
		return nil
	}, &jobs.WorkerOptions{MaxAttempts: 2, Backoff: time.Millisecond})
	id, err := r.Enqueue(t.Context(), note{}, nil)
	require.NoError(t, err)
	b.run(r)
	require.Contains(t, b.becomes(r, id, "failed").Error, "Goexit")
}
