package gate_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/dbrouter/internal/gate"
)

// A source imitates a data source behind a pooler. Only a query that is sent while it is up gets a
// response.
type source struct {
	gate.Gate
	up      atomic.Bool
	waiting atomic.Int64
}

func (s *source) sentinel(ctx context.Context, _ time.Duration, loggedIn func()) error {
	loggedIn()
	if s.up.Load() {
		return nil
	}

	s.waiting.Add(1)
	defer s.waiting.Add(-1)
	<-ctx.Done()
	return ctx.Err()
}

// silentSources returns n sources of one group, whose gates are closed.
func silentSources(t *testing.T, n int) (sources []*source) {
	var gates []*gate.Gate
	for range n {
		s := new(source)
		s.Group = func() []*gate.Gate { return gates }
		sources = append(sources, s)
		gates = append(gates, &s.Gate)
	}

	for _, s := range sources {
		s.Close()
		require.Error(t, s.Wait(t.Context(), time.Millisecond, s.sentinel))
		t.Cleanup(func() {
			s.Open()
			time.Sleep(2 * time.Second)
			require.Zero(t, s.waiting.Load(), "sentinels have outlasted the outage")
		})
	}
	return sources
}

func TestAGroupAddsFewClients(t *testing.T) {
	for n := 1; n <= 6; n++ {
		synctest.Test(t, func(t *testing.T) {
			sources := silentSources(t, n)
			time.Sleep(2 * time.Minute)

			clients := 0
			for _, s := range sources {
				clients += int(s.waiting.Load())
			}
			require.LessOrEqual(t, clients, 26, "%d sources", n)
		})
	}
}

func TestGatesOpenSoonAfterAnyOutage(t *testing.T) {
	for _, x := range []struct{ lost, back int }{{1, 1}, {2, 1}, {2, 2}, {5, 5}} {
		for outage := time.Second; outage < 5*time.Minute; outage += outage / 7 {
			synctest.Test(t, func(t *testing.T) {
				back := silentSources(t, x.lost)[:x.back]
				time.Sleep(outage)
				for _, s := range back {
					s.up.Store(true)
				}

				time.Sleep(10 * time.Second)
				for _, s := range back {
					require.NoError(t, s.Wait(t.Context(), time.Millisecond, s.sentinel), "%+v after %v", x, outage)
				}
			})
		}
	}
}
