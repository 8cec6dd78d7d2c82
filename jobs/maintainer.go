package jobs

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/nines-go/nines/internal/backoff"
)

// maintainer deletes old jobs and builds missing indexes.
type maintainer struct {
	*env
	keep time.Duration // Config.Keep
}

// pruneLoop deletes old jobs until ctx ends.
func (m *maintainer) pruneLoop(ctx context.Context) { m.loop(ctx, "prune", nil, m.pruneOnce) }

// pruneOnce deletes a batch of the jobs that finished more than Keep ago. Their slots cannot come
// back, because the schedule's next due time is past them.
func (m *maintainer) pruneOnce(ctx context.Context) (time.Duration, error) {
	more, err := m.store.Prune(ctx, m.keep)
	if err == nil && !more {
		more, err = m.store.PruneMembers(ctx)
	}
	if err == nil && !more {
		more, err = m.store.PrunePeriods(ctx, m.keep)
	}
	if err == nil && !more {
		more, err = m.store.PruneTenants(ctx)
	}
	if more {
		return 20 * time.Millisecond, err
	}
	return m.times.prune, err
}

// indexLoop builds the indexes that the migration left out because the table was large.
func (m *maintainer) indexLoop(ctx context.Context) {
	// The wait is random so that nodes that start together do not build together.
	for wait := m.times.lease; !m.store.Indexed() && backoff.Sleep(ctx, rand.N(wait)) == nil; {
		if err := m.store.BuildIndexes(ctx); err != nil && ctx.Err() == nil {
			m.log.Warn("jobs: cannot build the indexes of nines_jobs", "error", err, "sql", m.store.IndexSQL())
			wait = min(4*wait, time.Hour)
		}
	}
}
