package jobs_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/jobs"
)

// A driver of SQLite can return the context's error for a statement that has committed. The
// timeouts follow the time that a call takes, so that many of them pass during the statement.
func TestLateEnqueueOnSQLiteHasAnUnknownOutcome(t *testing.T) {
	onEngines(t, []string{"sqlite"}, func(t *testing.T, b *testbed) {
		r := b.runner(nil)
		require.NoError(t, r.Migrate(t.Context()))

		timeout := time.Millisecond
		for range 100 {
			before := b.number("SELECT count(*) FROM nines_jobs")
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			_, err := r.Enqueue(ctx, note{}, nil)
			cancel()
			if err == nil {
				timeout /= 2
				continue
			}

			timeout += timeout / 4
			if !errors.Is(err, jobs.ErrUnknownOutcome) {
				require.Equal(t, before, b.number("SELECT count(*) FROM nines_jobs"), "after %v", err)
			}
		}
	})
}
