package jobs

import (
	"context"
	"slices"
	"time"

	"github.com/nines-go/nines/jobs/internal/store"
)

// minSearchGap is the shortest time between two searches for calls behind a backlog.
const minSearchGap = 100 * time.Millisecond

// backlogBypass is the claimer's state for starting calls, the jobs of Runner.Every and
// Runner.Cron, ahead of a backlog. A call replaces the tick of a ticker, so it must not wait for
// other jobs.
//
// Calls are ordinary rows of the default queue, which every release can run, and ordinary claims
// take them while that queue keeps up. Only when it falls behind does the claimer search for them,
// and claim them by ID for the dedicated workers of their kinds.
type backlogBypass struct {
	kinds      []store.Kind     // the kinds that have a dedicated worker
	behind     bool             // ordinary claims may have left a ready job since the last search
	ready      map[string]int64 // by kind, the call that the search has found and that is unclaimed
	searchedAt time.Time        // when the last search began
	changes    int64            // notifier.changes at that time; new slots raise it
	// othersGoNext gives other jobs the next start that the queue's rate or cluster limit allows.
	// Frequent calls would otherwise take them all.
	othersGoNext bool

	// shared says that the calls use the workers of the queue; see Config.NoDedicatedWorkers.
	shared bool
	// bypassed then has the kinds that have bypassed the backlog since the last ordinary claim.
	// Each may do so once, because slow calls would otherwise keep all workers.
	bypassed map[string]bool
}

// searchAgain makes the next search for calls due at once.
func (b *backlogBypass) searchAgain() {
	b.ready = nil
	b.behind = true
	b.searchedAt = time.Time{}
}

// callsLackWorkers reports whether calls need a worker of the queue, and none is free.
func (c *claimer) callsLackWorkers() bool {
	return c.calls.shared && c.attempts.freeWorkers(defaultQueue) == 0
}

// servesCalls reports whether this process serves the queue of the calls, and that is not paused.
func (c *claimer) servesCalls() bool {
	return c.workers.limits()[defaultQueue] > 0 && !c.promoter.queueRules().Paused(defaultQueue)
}

// startableCalls returns the kinds that have a free worker and may bypass the backlog.
func (c *claimer) startableCalls() (kinds []store.Kind) {
	if !c.servesCalls() || c.callsLackWorkers() {
		return nil
	}

	calls := c.handoff.kindsToClaim(defaultQueue, c.calls.kinds)
	if c.calls.shared {
		running := c.attempts.runningKinds() // A second call would only wait for the first.
		return slices.DeleteFunc(slices.Clone(calls), func(kind store.Kind) bool {
			return running[kind.Name] || c.calls.bypassed[kind.Name]
		})
	}

	for _, kind := range calls {
		if c.attempts.dedicatedIsFree(kind.Name) {
			kinds = append(kinds, kind)
		}
	}
	return kinds
}

// untilCallSearch returns the time until the next search for calls, or a poll if none is needed.
func (c *claimer) untilCallSearch() time.Duration {
	b := &c.calls
	gap := c.poll
	if !b.behind || len(b.kinds) == 0 || len(b.ready) > 0 || c.callsLackWorkers() {
		return c.poll
	}

	// A change may be a new slot, whose call should not wait for the next poll.
	if b.changes != c.changes.Load() {
		gap = min(gap, minSearchGap)
	}
	return gap - time.Since(b.searchedAt)
}

// bypassBacklog starts the calls that wait behind a backlog. blocked reports that one may be
// waiting for a worker or a limit of the queue, so that no other job may take the next start.
func (c *claimer) bypassBacklog(ctx context.Context) (blocked bool, err error) {
	b := &c.calls
	if c.callsLackWorkers() {
		return true, nil
	}

	if c.untilCallSearch() <= 0 {
		b.searchedAt = time.Now()
		b.changes = c.changes.Load()
		if b.ready, err = c.store.Claims().FirstReady(ctx, defaultQueue, c.startableCalls()); err != nil {
			return false, err
		}
		b.behind = false
	}

	if b.othersGoNext && c.attempts.freeWorkers(defaultQueue) > 0 {
		return false, nil
	}

	// Calls often fall due together, so one claim takes all that can start.
	for len(b.ready) > 0 && ctx.Err() == nil {
		req := c.requestCalls()
		if req.Limit == 0 {
			break
		}
		if c.isThrottled(defaultQueue) {
			return true, nil
		}

		var jobs []store.Claimed
		jobs, err = c.claimWithFloors(nil, req)
		if c.queueFull {
			return true, nil
		}

		if b.shared && len(jobs) > 0 {
			for _, job := range jobs {
				b.bypassed[job.Kind] = true
			}
			b.searchAgain() // The result would be outdated when the next worker is free.
			return true, err
		}

		if len(jobs) == 0 || (!req.RateLimited && req.ClusterLimit == 0) {
			break // other nodes have the rest
		}

		// A limit of the queue may have cut the claim short, so the loop tries the other calls.
		b.othersGoNext = true
		for _, job := range jobs {
			delete(b.ready, job.Kind)
		}
	}

	b.ready = nil
	return false, err
}

// requestCalls returns a claim of those of the calls that the search has found that can start now.
func (c *claimer) requestCalls() store.Claim {
	b := &c.calls
	req := c.request(defaultQueue, store.Turn{}, 0)
	req.Kinds = c.startableCalls()
	for _, kind := range req.Kinds {
		if id, ok := b.ready[kind.Name]; ok {
			req.IDs = append(req.IDs, id)
		}
	}

	req.Limit = len(req.IDs)
	if b.shared {
		req.Limit = min(req.Limit, c.attempts.freeWorkers(defaultQueue))
	}
	return req
}

// noteOrdinaryClaims records the ordinary claims of one round in the default queue, which have
// started n jobs out of limit.
func (c *claimer) noteOrdinaryClaims(n, limit int) {
	b := &c.calls
	leftJobs := n == limit || c.queueFull || c.rotations[defaultQueue].more
	// A claim does not say whether a cluster limit has cut it short.
	mayBeCutShort := n > 0 && c.clusterLimits[defaultQueue] > 0
	b.behind = b.behind || leftJobs || mayBeCutShort

	// Unless the queue's limits have refused them, the other jobs have had their chance. The calls
	// may then bypass them again.
	othersHadTheirChance := n > 0 || !c.queueFull
	if len(b.bypassed) > 0 && othersHadTheirChance {
		clear(b.bypassed)
		b.searchAgain()
	}
	if b.othersGoNext && othersHadTheirChance {
		b.othersGoNext = false
		c.wakeup.send()
	}
}

// noteSkippedCalls records that calls may be waiting if the round could not claim from the default
// queue, or if that queue has used up its rate limit. open has the queues that the round could use.
func (c *claimer) noteSkippedCalls(open []string) {
	if !slices.Contains(open, defaultQueue) || c.isThrottled(defaultQueue) {
		c.calls.behind = c.servesCalls()
	}
}
