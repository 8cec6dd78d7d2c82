package jobs

import (
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestWorkersReturnAfterAFreeze(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var f freezes
		f.note("a", 10)
		require.Equal(t, math.MaxInt, f.workerLimit("b"))
		for _, want := range []int{5, 10, 20, 40, 80, 160, math.MaxInt} {
			require.Equal(t, want, f.workerLimit("a"))
			time.Sleep(30 * time.Second)
		}

		f.note("b", 10)
		f.note("c", 10)
		require.Equal(t, math.MaxInt, f.workerLimit("a"))
		require.Equal(t, 2, f.workerLimit("b"))

		f.note("b", 1)
		require.Equal(t, 1, f.workerLimit("b"))
	})
}

func TestAttemptsOnAFrozenPoolCountInTheEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var f freezes
		for n := range 12 {
			delay, excused := f.excuse(1)
			require.Equal(t, n < 10, excused, "attempt %d", n)
			time.Sleep(delay)
		}

		_, excused := f.excuse(2)
		require.True(t, excused)

		time.Sleep(2 * time.Hour)
		_, excused = f.excuse(1)
		require.True(t, excused)
		require.Len(t, f.excused, 1)
	})
}
