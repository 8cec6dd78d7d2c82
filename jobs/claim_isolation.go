package jobs

import (
	"context"
	"slices"
	"time"

	"github.com/nines-go/nines/jobs/internal/store"
)

// isolationPoll is the interval of the claim loop while other claims wait for a suspect.
const isolationPoll = 25 * time.Millisecond

// isolation is the claimer's state for running suspects, the jobs that may have crashed their
// process (see rescue_crash.go). A suspect starts apart from other jobs, so that another crash
// shows whether it is the cause. The claimer passes through three states:
//
//	claiming:  pausedAt is zero. When a suspect is due and notBefore has passed, it pauses.
//	paused:    It claims nothing until no attempt is recent, and then starts one suspect.
//	isolating: suspectStarted is set. It claims again when no suspect is recent.
//
// An attempt is recent for times.isolation after its start, or until it ends. The claimer does not
// wait for older attempts, because one long job would stall all queues.
type isolation struct {
	pausedAt       time.Time // when the claimer paused; zero if it has not
	notBefore      time.Time // the earliest start of the next suspect
	suspectStarted bool      // a suspect has started during this pause
}

// isolate starts a suspect if one is due and no attempt in this process is recent. It reports
// whether other claims have to wait.
func (c *claimer) isolate(ctx context.Context) (wait bool, err error) {
	if !c.suspectStarted && (!c.promoter.suspects.Load() || time.Now().Before(c.notBefore)) {
		return false, nil
	}

	n := c.attempts.summary()
	if c.suspectStarted {
		// When this pause ends, the round goes on, so that other jobs start between two suspects.
		c.suspectStarted = n.recentSuspect
		return c.suspectStarted, nil
	}

	suspects, err := c.dueSuspects(ctx)
	suspects = slices.DeleteFunc(suspects, func(s store.Suspect) bool {
		queue, _ := store.SplitLane(s.Lane)
		if len(c.handoff.kindsToClaim(queue, []store.Kind{{Name: s.Kind()}})) == 0 {
			return true
		}

		// A repeat suspect never runs beside another suspect, whichever of the two came first.
		return n.worst > unsuspected && max(n.worst, suspicionOf(s.Crashes)) == repeatSuspect
	})

	if err != nil || len(suspects) == 0 {
		c.notBefore = time.Now().Add(min(c.poll, time.Second))
		return false, err
	}

	if c.pausedAt.IsZero() {
		c.pausedAt = time.Now()
	}
	if n.recent {
		return true, nil
	}

	c.suspectStarted, err = c.claimSuspect(suspects)
	if !c.suspectStarted {
		c.notBefore = time.Now().Add(min(c.poll, time.Second))
	}
	return c.suspectStarted, err
}

// dueSuspects returns suspects for which this process has a free worker. That includes calls whose
// dedicated workers are free although the default queue is full.
func (c *claimer) dueSuspects(ctx context.Context) ([]store.Suspect, error) {
	open := c.openQueues()
	kinds := c.startableCalls()
	suspects, err := c.store.Nodes().Suspects(ctx, open, c.kinds)
	if err != nil || len(kinds) == 0 || slices.Contains(open, defaultQueue) || c.isThrottled(defaultQueue) {
		return suspects, err
	}
	calls, err := c.store.Nodes().Suspects(ctx, []string{defaultQueue}, kinds)
	return append(calls, suspects...), err
}

// claimSuspect starts the first of the suspects that its limits allow.
func (c *claimer) claimSuspect(suspects []store.Suspect) (bool, error) {
	for _, s := range suspects {
		queue, tenant := store.SplitLane(s.Lane)
		req := c.request(queue, store.Turn{Tenant: tenant, Limited: tenant != ""}, 1)
		req.Suspect = &s
		if jobs, err := c.claim(req); len(jobs) > 0 || err != nil {
			return len(jobs) > 0, err
		}
	}
	return false, nil
}

// resumed records that the claimer claims ordinary jobs again. If it found any, the next suspect
// waits as long as the pause lasted, so that they get at least half of the node's time. It returns
// the time until the next suspect may start.
func (i *isolation) resumed(foundWork bool) time.Duration {
	if foundWork && !i.pausedAt.IsZero() {
		i.notBefore = time.Now().Add(max(time.Since(i.pausedAt), time.Until(i.notBefore)))
	}
	i.pausedAt = time.Time{}
	return time.Until(i.notBefore)
}
