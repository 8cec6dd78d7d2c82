package s3store

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestWritesOfAKeyTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var q keyQueue
		start := func(ctx context.Context, key string, length time.Duration) (waited time.Duration) {
			began := time.Now()
			time.AfterFunc(length, q.await(ctx, key, time.Minute))
			return time.Since(began)
		}

		require.Zero(t, start(t.Context(), "a", time.Second))
		require.Zero(t, start(t.Context(), "b", time.Second))
		require.Equal(t, time.Second, start(t.Context(), "a", time.Hour))
		require.Equal(t, time.Minute, start(t.Context(), "a", time.Hour), "a stalled write is overtaken")

		short, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		require.Equal(t, time.Second, start(short, "a", 0))

		time.Sleep(2 * time.Hour)
		for key := range q.last.Range {
			t.Errorf("key %q is still listed", key)
		}
	})
}
