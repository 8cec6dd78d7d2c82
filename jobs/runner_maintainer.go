package jobs

import (
	"cmp"
	"context"
	"time"

	"github.com/nines-go/nines/jobs/internal/store"
)

// maintainer deletes old jobs.
type maintainer struct {
	*env
	keep       time.Duration // Config.Keep
	retentions []store.Retention
	keepUS     map[string]int64 // the result of longKeeps
	workers    *workerSet
}

// longKeeps returns, by state, the retentions in microseconds that exceed the default. Other nodes
// obey only those, so a shorter one works even if it is set on a single node.
func longKeeps(cfg Config) map[string]int64 {
	long := map[string]int64{}
	for _, state := range finishedStates {
		if keep := cmp.Or(cfg.KeepByState[state], cfg.Keep); keep > defaultKeep {
			long[state] = keep.Microseconds()
		}
	}
	return long
}

// pruneLoop deletes old jobs until ctx ends.
func (m *maintainer) pruneLoop(ctx context.Context) {
	m.loop(ctx, "prune", nil, m.pruneOnce)
}

// pruneOnce deletes a batch of the jobs whose retention is over, and of the other obsolete rows.
// Deleted slots cannot come back, because the schedule's next due time is past them.
func (m *maintainer) pruneOnce(ctx context.Context) (_ time.Duration, err error) {
	more := false
	did := func(again bool, failure error) {
		more = more || again
		err = cmp.Or(err, failure)
	}

	if err = m.spareKeptJobs(ctx); err == nil {
		for i := range m.retentions {
			did(m.store.Control().Prune(ctx, &m.retentions[i]))
		}
	}
	did(m.store.Attempts().PruneProgress(ctx))
	did(m.store.Batches().PruneMembers(ctx))
	did(m.store.Inserts().PrunePeriods(ctx, m.keep))
	did(m.store.Tenants().PruneTenants(ctx))

	if more {
		return 20 * time.Millisecond, err
	}
	return m.times.prune, err
}

// spareKeptJobs tells the other nodes which jobs this one keeps for long, and learns the same of them.
func (m *maintainer) spareKeptJobs(ctx context.Context) error {
	_, kinds := m.workers.serves()
	others, err := m.store.Control().ShareKeepRule(ctx, store.KeepRule{KeepUS: m.keepUS, Kinds: kinds})
	if err != nil {
		return err
	}
	return m.store.Control().Spare(ctx, m.retentions, others, kinds)
}
