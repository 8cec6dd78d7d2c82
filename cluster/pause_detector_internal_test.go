package cluster

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestTickFindsAPauseBeforeAnyReadingOfTheClock(t *testing.T) {
	for before := range 4 {
		n, err := New(Config{Single: true})
		require.NoError(t, err)
		r, readings := &n.roster, 0
		r.pause.last.Store(0)
		r.pause.clock = func() time.Duration {
			require.False(t, r.mu.TryLock(), "another goroutine could see neither the gap nor the paused state")
			if readings++; readings > before {
				return time.Hour
			}
			return 0
		}
		for range 4 {
			r.tickPause()
		}
		require.EqualValues(t, 1, r.pauseCount())
	}
}

func TestPauseIsNoFreezeIfTheProcessKeptComputing(t *testing.T) {
	const ms = time.Millisecond
	require.True(t, keptComputing(900*ms, 220*ms, 2), "a quarter of a core")
	require.False(t, keptComputing(900*ms, 800*ms, 8), "it was busy until it was stopped")
	require.False(t, keptComputing(time.Minute, time.Second, 1))

	n, err := New(Config{Single: true})
	require.NoError(t, err)
	r := &n.roster
	var now, used time.Duration
	r.pause.clock = func() time.Duration { return now }
	r.pause.cpuUsed = func() time.Duration { return used }
	r.pause.reset()

	for _, work := range []time.Duration{0, time.Minute, 0} {
		now += time.Minute
		used += work
		require.Equal(t, time.Minute, r.pause.check(true))
		r.paused = true
		require.Equal(t, work == 0, r.frozenLocked(0))
	}
}
