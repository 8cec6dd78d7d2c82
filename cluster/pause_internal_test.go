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
