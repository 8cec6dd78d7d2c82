package jobs_test

import (
	"context"
	"runtime"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/jobs"
)

// A call of runtime.Goexit fails the attempt and frees the worker.
func TestWorkerEndsItsGoroutine(t *testing.T) {
	t.Parallel()
	b := newTestbed(t, "sqlite")
	r := b.runner(func(cfg *jobs.Config) { cfg.Queues = map[string]int{"default": 1} })
	addNote(t, r, func(context.Context, *jobs.Job[note]) error {
		runtime.Goexit()
		return nil
	}, &jobs.WorkerOptions{MaxAttempts: 2, Backoff: time.Millisecond})
	id, err := r.Enqueue(t.Context(), note{}, nil)
	require.NoError(t, err)
	b.run(r)
	require.Contains(t, b.awaitState(r, id, "failed").Error, "Goexit")
}
