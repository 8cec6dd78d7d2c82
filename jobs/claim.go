package jobs

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/nines-go/nines/jobs/internal/store"
)

const claimBatch = 500

// claimer is the state of the claim loop, or of a Step.
type claimer struct {
	hard   context.Context // the parent of the workers' contexts, which outlives the loop
	start  func(context.Context, *execution)
	queues []string
	kinds  []store.Kind

	throttled map[string]throttle // queues whose rate limits are used up
	unsure    bool                // the last claim failed, but the database may have made it
	nextLost  time.Time           // when to look for such claims in any case
	isolation
}

// throttle is the wait that a queue's rate limit asked for.
type throttle struct {
	rules store.Rules
	since time.Time
	wait  time.Duration
}

func (t throttle) left() time.Duration { return t.wait - time.Since(t.since) }

func (r *Runner) newClaimer(hard context.Context, start func(context.Context, *execution)) *claimer {
	queues, kinds := r.serves()
	c := &claimer{hard: hard, start: start, queues: queues, throttled: map[string]throttle{}}
	for _, kind := range kinds {
		most := min(r.workers[kind].opts.MaxAttempts, math.MaxInt32)
		c.kinds = append(c.kinds, store.Kind{Name: kind, MaxAttempts: most})
	}
	return c
}

// openQueues returns the queues that have free workers and whose rules may allow a claim.
func (r *Runner) openQueues(c *claimer) (open []string) {
	rules := r.promoter.queueRules()
	for _, queue := range c.queues {
		t, throttled := c.throttled[queue]
		throttled = throttled && t.rules == rules[queue] && t.left() > 0 && time.Since(t.since) < r.cfg.Poll
		if !throttled && !rules[queue].Paused && r.room(queue) > 0 {
			open = append(open, queue)
		}
	}
	return open
}

// claim claims and starts up to limit jobs of a queue, or the given suspect.
func (r *Runner) claim(c *claimer, queue string, limit int, suspect *store.Suspect) (int, error) {
	rules := r.promoter.queueRules()[queue]
	r.mu.Lock()
	losses, foreign := r.lease.losses, r.snapshot.foreign
	r.mu.Unlock()
	// Shutdown does not interrupt a claim, whose jobs would be left without a worker.
	ctx, cancel := context.WithTimeout(c.hard, r.times.answer)
	jobs, wait, err := r.store.Claim(ctx, store.Claim{
		Owner: r.id, Node: r.nodeName(), Queue: queue, Kinds: c.kinds, Limit: limit, Suspect: suspect,
		ClusterLimit: r.cfg.ClusterLimits[queue], RateLimited: rules.RateMax > 0,
		OwnKindsOnly: foreign != nil && foreign[queue] < claimBatch,
	})
	cancel()
	c.unsure = err != nil
	if delete(c.throttled, queue); wait > 0 {
		c.throttled[queue] = throttle{rules, time.Now(), wait}
	}
	for i := range jobs {
		c.start(r.begin(c.hard, queue, &jobs[i], losses))
	}
	return len(jobs), err
}

// claimRound is one round of the claim loop. It returns the time until the next.
func (r *Runner) claimRound(ctx context.Context, c *claimer) (time.Duration, error) {
	if r.backlog.Load() && r.crowded() {
		pause(ctx, time.Millisecond) // attempts that end together share one claim
	}
	if c.unsure || !time.Now().Before(c.nextLost) {
		if err := r.returnLost(ctx); err != nil {
			return 0, err
		}
		c.unsure, c.nextLost = false, time.Now().Add(r.times.lease)
	}
	if !time.Now().Before(r.currentLease().until) {
		return r.times.beat, nil // the next accepted heartbeat wakes the loop
	}
	if wait, err := r.isolate(ctx, c); wait || err != nil {
		return isolationPoll, err
	}
	r.backlog.Store(true) // until the result is known, so that no free worker is missed
	wait, total := r.cfg.Poll, 0
	backlog := slices.ContainsFunc(c.queues, func(queue string) bool { return r.room(queue) == 0 })
	began := time.Now()
	for _, queue := range r.openQueues(c) {
		free := r.room(queue)
		n, err := r.claim(c, queue, min(free, claimBatch), nil)
		if total += n; err != nil {
			return 0, err
		}
		if n == claimBatch && free > n {
			wait = 0
		}
		// A claim of several kinds can come up short when it races with another node.
		backlog = backlog || n > 1 || n == min(free, claimBatch) || r.cfg.ClusterLimits[queue] > 0
	}
	r.backlog.Store(backlog)
	for _, t := range c.throttled {
		if t.wait > began.Sub(t.since) {
			wait = min(wait, t.left())
		}
	}
	if next := c.resumed(total > 0); r.promoter.suspects.Load() {
		wait = min(wait, max(next, time.Millisecond))
	}
	return wait, nil
}

// serves returns the queues and kinds that this process works on.
func (r *Runner) serves() (queues, kinds []string) {
	if r.cfg.NoWorkers || len(r.workers) == 0 {
		return nil, nil
	}
	return slices.Sorted(maps.Keys(r.cfg.Queues)), slices.Sorted(maps.Keys(r.workers))
}

// returnLost gives back jobs that are this process's in the database and that nobody here works on: a claim's answer was lost, and the
// claim was not. It runs where claims are made, so that none is under way; a late one is found the next time.
func (r *Runner) returnLost(ctx context.Context) error {
	lost, err := r.store.Owned(ctx, r.id)
	r.mu.Lock()
	lost = slices.DeleteFunc(lost, func(id int64) bool { return r.running[id] != nil })
	r.mu.Unlock()
	if err != nil || len(lost) == 0 {
		return err
	}
	slices.Sort(lost)
	n, err := r.store.Release(ctx, r.id, lost)
	if n > 0 {
		r.log.Warn("jobs: released jobs whose claims got no response", "count", n)
	}
	return err
}

func (r *Runner) room(queue string) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return max(r.cfg.Queues[queue]-r.busy[queue], 0)
}

// crowded reports whether every queue has little room.
func (r *Runner) crowded() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	for queue, limit := range r.cfg.Queues {
		if limit-r.busy[queue] > limit/2 {
			return false
		}
	}
	return true
}

// begin registers the attempt of a claimed job. losses was read before the claim: if the lease has
// been lost since, the job may belong to another node.
func (r *Runner) begin(hard context.Context, queue string, c *store.Claimed, losses int) (context.Context, *execution) {
	w := r.workers[c.Kind]
	ctx, cancel := context.WithCancelCause(hard)
	e := &execution{
		r: r, w: w, id: c.ID, attempt: c.Attempt, uncounted: c.Uncounted, queue: queue, kind: c.Kind,
		max: cmp.Or(int(c.MaxAttempts), w.opts.MaxAttempts), suspicion: suspicionOf(int(c.Crashes)),
		schedule: c.Schedule, limitKey: c.LimitKey, orderKey: c.OrderKey, dueUS: c.DueUS,
		errors: c.Errors, position: c.Position, args: c.Args, metadata: c.Metadata,
		late:  c.Attempt == 1 && c.DeadlineUS > 0 && c.Now > c.DeadlineUS,
		began: time.Now(), delay: time.Duration(max(c.Now-c.RunUS, 0)) * time.Microsecond,
		cancel: cancel, ctxErr: ctx.Err,
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if earlier := r.running[e.id]; earlier != nil {
		earlier.cancel(ErrStale)
	}
	r.running[e.id] = e
	r.busy[queue]++
	if r.lease.losses != losses {
		cancel(errLease)
	}
	return ctx, e
}

// perform runs an attempt, unless it is stale or has missed its StartDeadline.
func (r *Runner) perform(ctx context.Context, e *execution) {
	defer e.cancel(nil)
	switch cause := context.Cause(ctx); {
	case e.late:
		r.done(result{e: e, outcome: store.OutSkipped, err: errDeadline})
	case errors.Is(cause, ErrStale):
		r.done(result{e: e, outcome: store.OutPending, err: cause})
	default:
		r.execute(ctx, e)
	}
}
