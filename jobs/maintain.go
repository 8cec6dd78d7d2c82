package jobs

import (
	"context"
	"math/rand/v2"
	"time"
)

// pruneOnce deletes a batch of the jobs that finished more than Keep ago. Their slots cannot come
// back, because the schedule's next due time is past them.
func (r *Runner) pruneOnce(ctx context.Context) (time.Duration, error) {
	more, err := r.store.Prune(ctx, r.cfg.Keep)
	if err == nil && !more {
		more, err = r.store.PrunePeriods(ctx, r.cfg.Keep)
	}
	if more {
		return 20 * time.Millisecond, err
	}
	return r.times.prune, err
}

// indexLoop builds the indexes that the migration left out because the table was large.
func (r *Runner) indexLoop(ctx context.Context) {
	// The wait is random so that nodes that start together do not build together.
	for wait := r.times.lease; !r.store.Indexed() && pause(ctx, rand.N(wait)); {
		if err := r.store.BuildIndexes(ctx); err != nil && ctx.Err() == nil {
			r.log.Warn("jobs: cannot build the indexes of nines_jobs", "error", err, "sql", r.store.IndexSQL())
			wait = min(4*wait, time.Hour)
		}
	}
}
