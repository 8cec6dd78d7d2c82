package outbox

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestCountThatTimesOutIsNotRepeatedAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var pending tally
		attempts := 0
		for range 60 {
			require.Equal(t, quickCount, pending.complete(quickCount, func() (int, error) {
				attempts++
				return 0, context.DeadlineExceeded
			}))
			time.Sleep(time.Second)
		}
		require.Equal(t, 2, attempts)
	})
}
