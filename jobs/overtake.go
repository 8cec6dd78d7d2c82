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
// them, and claim each for the dedicated worker of its kind.
type overtaking struct {
	kinds    []store.Kind // those with a dedicated worker
	behind   bool         // ordinary claims may have left a ready job since the last search
	ready    []store.Kind // found by that search, and not claimed yet
	probedAt time.Time
	changes  int64 // notifier.changes at that time; new slots raise it
	// yield gives other jobs the next start that the queue's rate or cluster limit allows. Frequent
	// calls would otherwise take them all.
	yield bool
}

// servesCalls reports whether this process serves the queue of the calls, and that is not paused.
func (c *claimer) servesCalls() bool {
	return c.workers.limits()[defaultQueue] > 0 && !c.promoter.queueRules().Paused(defaultQueue)
}

// startableCalls returns the kinds whose dedicated workers are free and may serve their queue.
func (c *claimer) startableCalls() (kinds []store.Kind) {
	if !c.servesCalls() {
		return nil
	}
	for _, kind := range c.calls.kinds {
		if c.attempts.dedicatedIsFree(kind.Name) {
			kinds = append(kinds, kind)
		}
	}
	return kinds
}

// untilProbe returns the time until the next search for calls, or a poll if none is needed.
func (c *claimer) untilProbe() time.Duration {
	o, gap := &c.calls, c.poll
	if !o.behind || len(o.kinds) == 0 || len(o.ready) > 0 {
		return c.poll
	}
	if o.changes != c.changes.Load() {
		gap = min(gap, minProbeGap)
	}
	return gap - time.Since(o.probedAt)
}

// overtake starts the calls that wait behind a backlog. blocked reports that one waits for the
// queue's rate or cluster limit, so that no other job may take the next start.
func (c *claimer) overtake(ctx context.Context) (blocked bool, err error) {
	o := &c.calls
	if c.untilProbe() <= 0 {
		o.probedAt, o.changes = time.Now(), c.changes.Load()
		if o.ready, err = c.store.Claims().ReadyKinds(ctx, defaultQueue, c.startableCalls()); err != nil {
			return false, err
		}
		o.behind = false
	}
	if o.yield && c.attempts.freeWorkers(defaultQueue) > 0 {
		return false, nil
	}
	for ; len(o.ready) > 0 && ctx.Err() == nil; o.ready = o.ready[1:] {
		if !slices.Contains(c.startableCalls(), o.ready[0]) {
			continue
		}
		if c.isThrottled(defaultQueue) {
			return true, nil
		}
		req := c.request(defaultQueue, store.Turn{}, 1)
		req.Kinds = o.ready[:1]
		jobs, err := c.claimAbove(nil, req)
		if err != nil {
			o.ready = o.ready[1:] // a claim that keeps failing must not stop the others
			return false, err
		} else if c.queueFull {
			return true, nil
		}
		o.yield = o.yield || len(jobs) > 0 && (req.RateLimited || req.ClusterLimit > 0)
	}
	return false, nil
}

// noteClaims records the ordinary claims of one round in the default queue, which have started n
// jobs out of limit.
func (c *claimer) noteClaims(n, limit int) {
	o := &c.calls
	// A claim does not say whether a cluster limit has cut it short.
	o.behind = o.behind || n == limit || c.queueFull || c.rotations[defaultQueue].more ||
		n > 0 && c.clusterLimits[defaultQueue] > 0
	if o.yield && (n > 0 || !c.queueFull) {
		o.yield = false
		c.wakeup.send()
	}
}
