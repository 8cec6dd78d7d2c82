package jobs

import (
	"context"
	"slices"
	"time"

	"github.com/nines-go/nines/jobs/internal/store"
)

// minProbeGap is the shortest time between two searches for calls behind a backlog.
const minProbeGap = 100 * time.Millisecond

// overtaking is the claimer's state for starting calls, the jobs of Runner.Every and Runner.Cron,
// ahead of a backlog. They are ordinary rows of the default queue, which every release can run, and
// ordinary claims take them while that queue keeps up. Only otherwise does the claimer search for
// them, and claim them for the dedicated workers of their kinds.
type overtaking struct {
	kinds    []store.Kind     // those with a dedicated worker
	behind   bool             // ordinary claims may have left a ready job since the last search
	ready    map[string]int64 // by kind, the job that it has found and not claimed yet
	probedAt time.Time
	changes  int64 // notifier.changes at that time; new slots raise it
	// yield gives other jobs the next start that the queue's rate or cluster limit allows. Frequent
	// calls would otherwise take them all.
	yield bool

	// shared says that the calls use the workers of the queue; see Config.NoDedicatedWorkers.
	shared bool
	// passed then has the kinds that have passed the backlog since its last turn. Each may do so
	// once, because slow calls would otherwise keep all workers.
	passed map[string]bool
}

// searchAgain makes the next search for calls due at once.
func (o *overtaking) searchAgain() {
	o.ready = nil
	o.behind = true
	o.probedAt = time.Time{}
}

// callsLackWorkers reports whether calls need a worker of the queue, and none is free.
func (c *claimer) callsLackWorkers() bool {
	return c.calls.shared && c.attempts.freeWorkers(defaultQueue) == 0
}

// servesCalls reports whether this process serves the queue of the calls, and that is not paused.
func (c *claimer) servesCalls() bool {
	return c.workers.limits()[defaultQueue] > 0 && !c.promoter.queueRules().Paused(defaultQueue)
}

// startableCalls returns the kinds that have a free worker and may pass the backlog.
func (c *claimer) startableCalls() (kinds []store.Kind) {
	if !c.servesCalls() || c.callsLackWorkers() {
		return nil
	}
	calls := c.yielding.keeps(defaultQueue, c.calls.kinds)
	if c.calls.shared {
		running := c.attempts.runningKinds() // A second call would only wait for the first.
		return slices.DeleteFunc(slices.Clone(calls), func(kind store.Kind) bool {
			return running[kind.Name] || c.calls.passed[kind.Name]
		})
	}
	for _, kind := range calls {
		if c.attempts.dedicatedIsFree(kind.Name) {
			kinds = append(kinds, kind)
		}
	}
	return kinds
}

// untilProbe returns the time until the next search for calls, or a poll if none is needed.
func (c *claimer) untilProbe() time.Duration {
	o := &c.calls
	gap := c.poll
	if !o.behind || len(o.kinds) == 0 || len(o.ready) > 0 || c.callsLackWorkers() {
		return c.poll
	}
	if o.changes != c.changes.Load() {
		gap = min(gap, minProbeGap)
	}
	return gap - time.Since(o.probedAt)
}

// overtake starts the calls that wait behind a backlog. blocked reports that one may be waiting for
// a worker or a limit of the queue, so that no other job may take the next start.
func (c *claimer) overtake(ctx context.Context) (blocked bool, err error) {
	o := &c.calls
	if c.callsLackWorkers() {
		return true, nil
	}
	if c.untilProbe() <= 0 {
		o.probedAt, o.changes = time.Now(), c.changes.Load()
		if o.ready, err = c.store.Claims().FirstReady(ctx, defaultQueue, c.startableCalls()); err != nil {
			return false, err
		}
		o.behind = false
	}
	if o.yield && c.attempts.freeWorkers(defaultQueue) > 0 {
		return false, nil
	}
	for len(o.ready) > 0 && ctx.Err() == nil {
		req := c.request(defaultQueue, store.Turn{}, 0)
		req.Kinds = c.startableCalls()
		for _, kind := range req.Kinds {
			if id, ok := o.ready[kind.Name]; ok {
				req.IDs = append(req.IDs, id)
			}
		}
		req.Limit = len(req.IDs)
		if o.shared {
			req.Limit = min(req.Limit, c.attempts.freeWorkers(defaultQueue))
		}
		if req.Limit == 0 {
			break
		}
		if c.isThrottled(defaultQueue) {
			return true, nil
		}
		var jobs []store.Claimed
		jobs, err = c.claimAbove(nil, req)
		if c.queueFull {
			return true, nil
		}
		if o.shared && len(jobs) > 0 {
			for _, job := range jobs {
				o.passed[job.Kind] = true
			}
			o.searchAgain() // The result would be outdated when the next worker is free.
			return true, err
		}
		if len(jobs) == 0 || (!req.RateLimited && req.ClusterLimit == 0) {
			break // other nodes have the rest
		}
		o.yield = true
		for _, job := range jobs {
			delete(o.ready, job.Kind)
		}
	}
	o.ready = nil
	return false, err
}

// noteClaims records the ordinary claims of one round in the default queue, which have started n
// jobs out of limit.
func (c *claimer) noteClaims(n, limit int) {
	o := &c.calls
	// A claim does not say whether a cluster limit has cut it short.
	o.behind = o.behind || n == limit || c.queueFull || c.rotations[defaultQueue].more ||
		(n > 0 && c.clusterLimits[defaultQueue] > 0)
	if len(o.passed) > 0 && (n > 0 || !c.queueFull) {
		clear(o.passed)
		o.searchAgain()
	}
	if o.yield && (n > 0 || !c.queueFull) {
		o.yield = false
		c.wakeup.send()
	}
}
