package nines_test

import (
	"context"
	"fmt"
	"io"
	"slices"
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

// slowParts makes a part of each kind that takes d to stop, and then logs its name.
var slowParts = map[string]func(log journal, name string, d time.Duration) any{
	"function": func(log journal, name string, d time.Duration) any {
		return func(ctx context.Context) error { <-ctx.Done(); time.Sleep(d); log <- name; return nil }
	},
	"service": func(log journal, name string, d time.Duration) any {
		return hooked{service{role: "own"}, func(context.Context) error { time.Sleep(d); log <- name; return nil }}
	},
	"closer": func(log journal, name string, d time.Duration) any {
		return closeFunc(func() error { time.Sleep(d); log <- name; return nil })
	},
}

func TestPartWaitsForTheSlowOnesBeforeIt(t *testing.T) {
	for kind, part := range slowParts {
		for _, seconds := range [][]time.Duration{{3}, {6}, {16}, {6, 6, 6}, {10, 5}, {1, 14}} {
			t.Run(fmt.Sprintf("%s %d", kind, seconds), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					log := make(journal, 10)
					parts := []any{closer{log}, service{log, "cluster", nil}}
					var want []string
					if kind == "closer" {
						want = append(want, "cluster")
					} else {
						parts = append(parts, service{log, "consumer", nil})
					}
					for i, d := range seconds {
						want = append(want, fmt.Sprint(i))
						parts = slices.Insert(parts, len(parts)-i, part(log, fmt.Sprint(i), d*time.Second))
					}
					if kind != "closer" {
						want = append(want, "consumer", "cluster")
					}
					require.NoError(t, nines.Run(ended(), nines.Config{Parts: parts}))
					require.Equal(t, append(want, "close"), log.all())
				})
			})
		}
	}
}

// Parts of one type are no pool if they could not be as slow as the first and still finish.
func TestPartsKeepTheirOrderAfterAVerySlowOne(t *testing.T) {
	for kind, part := range slowParts {
		t.Run(kind, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				log := make(journal, 10)
				parts := []any{part(log, "store", 0), part(log, "writer", time.Second), part(log, "slow", 15*time.Second)}
				require.NoError(t, nines.Run(ended(), nines.Config{Parts: parts}))
				require.Equal(t, []string{"slow", "writer", "store"}, log.all())
			})
		})
	}
}

func TestWrappedClosersAreNoPool(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := make(journal, 10)
		slow := func(name string, d time.Duration) closeFunc { return slowParts["closer"](log, name, d).(closeFunc) }
		type writer struct{ closeFunc }
		parts := []any{
			struct{ io.Closer }{closer{log}},
			struct{ io.Closer }{writer{slow("writer", 2*time.Second)}},
			struct{ io.Closer }{slow("slow", 11*time.Second)},
		}
		require.NoError(t, nines.Run(ended(), nines.Config{Parts: parts}))
		require.Equal(t, []string{"slow", "writer", "close"}, log.all())
	})
}

func TestOwnPartsDrainInOrderWithoutDelayingTheNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log, quiet := make(journal, 10), make(journal, 10)
		drain := func(name string, d time.Duration) any {
			return drainFunc{func() error { return nil }, func() error { time.Sleep(d); log <- name; return nil }}
		}
		node := struct {
			service
			drainFunc
		}{service{quiet, "cluster", nil}, drain("node", 0).(drainFunc)}
		parts := []any{drain("first", 6*time.Second), drain("second", time.Second), node}
		require.NoError(t, nines.Run(ended(), nines.Config{Parts: parts}))
		require.Equal(t, []string{"node", "first", "second"}, log.all())
	})
}

// drainHook is a part whose Drain calls a function.
type drainHook func(context.Context) error

func (d drainHook) Drain(ctx context.Context) error { return d(ctx) }
func (drainHook) Close() error                      { return nil }

func TestStuckDrainLeavesTimeForTheNext(t *testing.T) {
	for name, stuck := range map[string]drainHook{
		"until its context ends": func(ctx context.Context) error { <-ctx.Done(); return nil },
		"beyond the shutdown":    func(context.Context) error { time.Sleep(time.Minute); return nil },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				defer time.Sleep(time.Minute)
				var drained atomic.Bool
				next := drainHook(func(ctx context.Context) error {
					time.Sleep(3 * time.Second)
					drained.Store(ctx.Err() == nil)
					return nil
				})
				require.NoError(t, nines.Run(ended(), nines.Config{Parts: []any{stuck, next}}))
				require.True(t, drained.Load())
			})
		})
	}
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
		for range 30 {
			parts = append(parts, func(context.Context) error { return hang() })
		}
		require.ErrorIs(t, nines.Run(ended(), nines.Config{Parts: parts}), context.DeadlineExceeded)
		require.Equal(t, []string{"left", "closed"}, log.all())
		require.Less(t, time.Since(start), 25*time.Second)
	})
}

type worker struct{ closer }

func (w worker) Run(ctx context.Context) error { <-ctx.Done(); w.log <- "ran"; return nil }

func TestPartWithRunAndCloseIsClosedOnlyOnRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := make(journal, 10)
		w := worker{closer{log}}
		require.NoError(t, nines.Run(ended(), nines.Config{Parts: []any{w}}))
		require.Equal(t, []string{"ran"}, log.all(), "its owner closes it, and a second Close may panic")

		log = make(journal, 10)
		w = worker{closer{log}}
		parts := []any{service{log, "jobs", nil}, w, struct{ io.Closer }{w}}
		require.NoError(t, nines.Run(ended(), nines.Config{Parts: parts}))
		require.Equal(t, []string{"ran", "jobs", "close"}, log.all())
	})
}
