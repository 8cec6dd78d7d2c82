package nines_test

import (
	"context"
	"io"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines"
)

// ended returns a context that makes Run shut down at once.
func ended() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return ctx
}

// hooked is a Service whose Shutdown calls a function.
type hooked struct {
	service
	shutdown func(context.Context) error
}

func (h hooked) Shutdown(ctx context.Context) error { return h.shutdown(ctx) }

type closeFunc func() error

func (f closeFunc) Close() error { return f() }

type drainFunc struct {
	closeFunc
	drain func() error
}

func (d drainFunc) Drain(context.Context) error { return d.drain() }

func TestSeveralSlowPartsAllFinish(t *testing.T) {
	var finished atomic.Int32
	work := func() error { time.Sleep(8 * time.Second); finished.Add(1); return nil }
	shutdown := func(context.Context) error { return work() }
	for name, part := range map[string]any{
		"functions": func(ctx context.Context) error { <-ctx.Done(); return work() },
		"services":  hooked{service{role: "own"}, shutdown},
		"runners":   hooked{service{role: "jobs"}, shutdown},
		"closers":   closeFunc(work),
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				finished.Store(0)
				var parts []any
				for range 20 {
					parts = append(parts, part)
				}
				require.NoError(t, nines.Run(ended(), nines.Config{Parts: parts, DrainDelay: 5 * time.Second}))
				require.EqualValues(t, 20, finished.Load())
			})
		})
	}
}

func TestOwnPartWaitsForThePreviousOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := make(journal, 10)
		require.NoError(t, nines.Run(ended(), nines.Config{Parts: []any{
			service{log, "consumer", nil},
			func(ctx context.Context) error {
				<-ctx.Done()
				time.Sleep(3 * time.Second)
				log <- "producer"
				return nil
			},
		}}))
		require.Equal(t, []string{"producer", "consumer"}, log.all())
	})
}

func TestStuckStepsLeaveTimeForLeavingAndClosing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log, start := make(journal, 10), time.Now()
		hang := func() error { <-t.Context().Done(); return nil }
		slow := func(event string, d time.Duration) error { time.Sleep(d); log <- event; return nil }
		parts := []any{
			closeFunc(func() error { return slow("closed", 200*time.Millisecond) }),
			drainFunc{hang, hang},
			hooked{service{role: "cluster"}, func(context.Context) error { return slow("left", time.Second) }},
		}
		for _, role := range []string{"a", "b", "c", "jobs", "outbox", "sockets", "leader", "files", "configuration"} {
			parts = append(parts, hooked{service{role: role}, func(context.Context) error { return hang() }})
		}
		require.ErrorIs(t, nines.Run(ended(), nines.Config{Parts: parts}), context.DeadlineExceeded)
		require.Equal(t, []string{"left", "closed"}, log.all())
		require.Less(t, time.Since(start), 25*time.Second)
	})
}

type worker struct{ closer }

func (w worker) Run(ctx context.Context) error { <-ctx.Done(); w.log <- "ran"; return nil }

func TestPartWithRunAndCloseIsClosedOnlyOnRequest(t *testing.T) {
	log := make(journal, 10)
	w := worker{closer{log}}
	require.NoError(t, nines.Run(ended(), nines.Config{Parts: []any{w}}))
	require.Equal(t, []string{"ran"}, log.all(), "its owner closes it, and a second Close may panic")

	log = make(journal, 10)
	w = worker{closer{log}}
	parts := []any{service{log, "jobs", nil}, w, struct{ io.Closer }{w}}
	require.NoError(t, nines.Run(ended(), nines.Config{Parts: parts}))
	require.Equal(t, []string{"ran", "jobs", "close"}, log.all())
}
