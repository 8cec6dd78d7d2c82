package jobs

import (
	"cmp"
	"context"
	"math/rand/v2"
	"time"

	"github.com/nines-go/nines/internal/dialect"
	"github.com/nines-go/nines/jobs/internal/store"
)

// suspicion grades a job by the number of consecutive attempts that ended with their process.
type suspicion int

const (
	unsuspected suspicion = iota
	suspected             // it starts apart from other jobs
	accused               // it crashed again as a suspect, and never runs beside another suspect
)

func suspicionOf(crashes int) suspicion {
	return min(suspicion(max(crashes-store.SuspectCrashes+1, 0)), accused)
}

// judgeCrash returns a verdict for each job that one process was running when it died. MaxAttempts
// must be set. The most suspicious jobs take the blame, and a job fails only if it takes it alone.
// The exception is a job with a single attempt, which must not run twice.
func judgeCrash(jobs []store.Orphan) []store.Verdict {
	var count [accused + 1]int
	worst := unsuspected
	for _, j := range jobs {
		count[suspicionOf(j.Crashes)]++
		worst = max(worst, suspicionOf(j.Crashes))
	}
	verdicts := make([]store.Verdict, len(jobs))
	for i, j := range jobs {
		v, left := store.Verdict{Crashes: j.Crashes + 1}, j.MaxAttempts-j.Counted
		switch {
		case j.MaxAttempts == 1 || j.WorkerMax == 0: // the first release would never claim a suspect
			v = store.Verdict{Failed: left <= 0}
		case suspicionOf(j.Crashes) < worst:
			v = store.Verdict{Uncounted: true, Crashes: j.Crashes}
			if j.Number-int64(j.Counted) >= maxExcuses {
				v.Crashes++ // it may be a second culprit
			}
		case count[worst] == 1:
			v.Failed = left <= 0
		case left <= 1: // its last attempt must be in isolation
			v.Crashes, v.Uncounted = max(v.Crashes, store.SuspectCrashes), left <= 0
		}
		if v.Crashes >= store.SuspectCrashes { // long enough for the dead processes to restart
			v.Delay = min(10*time.Second<<min(v.Crashes-store.SuspectCrashes, 12), maxBackoff)
		}
		verdicts[i] = v
	}
	return verdicts
}

// maxExcuses is the number of uncounted attempts after which every crash makes a job suspicious.
const maxExcuses = 2

// keyWaitInterval is how often rescue may wait for a job's unique key, which overlapping duplicates
// would never leave free. Other work of the watch loop waits with it.
const keyWaitInterval = 5 * time.Second

// rescue takes the running jobs from owners that have no row.
func (r *Runner) rescue(ctx context.Context) error {
	orphans, err := r.store.Orphans(ctx)
	if err != nil || len(orphans) == 0 {
		return err
	}
	byOwner := map[string][]store.Orphan{}
	for _, o := range orphans {
		local := defaultMaxAttempts
		if w := r.workers[o.Kind]; w != nil {
			local = w.opts.MaxAttempts
		}
		o.MaxAttempts = cmp.Or(o.MaxAttempts, o.WorkerMax, local)
		byOwner[o.Owner] = append(byOwner[o.Owner], o)
	}
	type group struct {
		owner   string
		attempt int64
		store.Verdict
	}
	groups := map[group][]int64{}
	for owner, jobs := range byOwner {
		for i, v := range judgeCrash(jobs) {
			g := group{owner, jobs[i].Number, v}
			groups[g] = append(groups[g], jobs[i].ID)
		}
	}
	// One transaction, because a node that saw only the remaining jobs would blame those.
	rescued := map[group]int{}
	err = r.store.InTx(ctx, func(tx *store.Store) (err error) {
		for g, ids := range groups {
			if rescued[g], err = tx.Rescue(ctx, g.owner, g.attempt, ids, g.Verdict); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	for g, n := range rescued {
		if ids := groups[g]; n == 0 && r.d == dialect.MySQL && time.Since(r.observer.waited) > keyWaitInterval {
			r.observer.waited = time.Now()
			a := store.Attempt{ID: ids[rand.N(len(ids))], Number: g.attempt, Owner: g.owner}
			n, err = r.store.RescueWaiting(ctx, a, g.Verdict)
		}
		if n > 0 {
			r.counters.rescued.Add(int64(n))
			r.log.Warn("jobs: rescued jobs of a dead node", "count", n, "first", groups[g][0],
				"failed", g.Failed, "crashes", g.Crashes, "delay", g.Delay)
			r.wake(topicDue)
		}
	}
	return err
}
