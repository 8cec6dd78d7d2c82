package jobs

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/nines-go/nines/jobs/internal/store"
)

const claimBatch = 500

func (r *Runner) claim(ctx context.Context, queue string, kinds []string, limit int) ([]store.Claimed, error) {
	return r.store.Claim(ctx, store.Claimer{Owner: r.id, Node: r.nodeName()}, queue, kinds, limit, r.cfg.ClusterLimits[queue])
}

// claimer returns the step of the claim loop. hard is Run's context: it outlives the loop, so that running jobs do.
func (r *Runner) claimer(hard context.Context, work *sync.WaitGroup) func(ctx context.Context) (time.Duration, error) {
	queues, kinds := r.serves()
	var nextDue, nextLost time.Time // when to look for jobs that have become due, and for claims whose answer was lost
	unsure := false                 // the last claim failed: the database may have made it all the same
	return func(ctx context.Context) (time.Duration, error) {
		if r.backlog.Load() && r.crowded() {
			pause(ctx, time.Millisecond) // several attempts that end together make one claim
		}
		if unsure || !time.Now().Before(nextLost) {
			if err := r.returnLost(ctx); err != nil {
				return 0, err
			}
			unsure, nextLost = false, time.Now().Add(r.times.lease)
		}
		if r.dueChanged.Swap(false) || !time.Now().Before(nextDue) {
			wait, err := r.promote(ctx)
			if err != nil {
				r.dueChanged.Store(true)
				return 0, err
			}
			nextDue = time.Now().Add(min(wait, 10*r.cfg.Poll)) // the database's clock may be set
		}
		losses, holds := r.lease()
		if !holds {
			return r.times.beat, nil // the next heartbeat that is taken wakes this loop
		}
		again, left := false, false
		for _, queue := range queues {
			free := r.room(queue)
			if free == 0 {
				left = true
				continue
			}
			limit := min(free, claimBatch)
			// Once begun a claim is carried through a Shutdown: what it took would have no one to give it back.
			claimCtx, stop := context.WithTimeout(hard, r.times.answer)
			got, err := r.claim(claimCtx, queue, kinds, limit)
			stop()
			if err != nil {
				unsure = true
				return 0, err
			}
			for _, c := range got {
				e, ctx := r.begin(hard, queue, c, losses)
				work.Go(func() { r.perform(ctx, e, c) })
			}
			if len(got) == limit {
				again = again || free > limit
				left = true
			}
			left = left || r.cfg.ClusterLimits[queue] > 0
		}
		r.backlog.Store(left)
		if again {
			return 0, nil
		}
		return min(r.cfg.Poll, max(time.Until(nextDue), time.Millisecond)), nil
	}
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
		r.log.Warn("jobs: claims whose answers were lost are given back", "count", n)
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

// begin makes a claimed job a running attempt. losses is from before the claim: when the lease was lost since, the job may be someone else's already,
// and nobody would end this attempt any more.
func (r *Runner) begin(hard context.Context, queue string, c store.Claimed, losses int) (*execution, context.Context) {
	w := r.workers[c.Kind]
	ctx, cancel := context.WithCancelCause(hard)
	e := &execution{
		r: r, w: w, id: c.ID, attempt: c.Attempt, uncounted: c.Uncounted, max: int(c.MaxAttempts), queue: queue, kind: c.Kind,
		schedule: c.Schedule, limitKey: c.LimitKey, dueUS: c.DueUS, errors: c.Errors, position: c.Position, args: c.Args,
		began: time.Now(), delay: time.Duration(max(c.Now-c.RunUS, 0)) * time.Microsecond, cancel: cancel,
	}
	if e.max == 0 {
		e.max = w.opts.MaxAttempts
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.running[e.id] = e
	r.busy[queue]++
	if r.leases.losses != losses {
		cancel(errLease)
	}
	return e, ctx
}

// perform runs the attempt, unless it is too late for it or not wanted here.
func (r *Runner) perform(ctx context.Context, e *execution, c store.Claimed) {
	defer e.cancel(nil)
	if cause := context.Cause(ctx); errors.Is(cause, ErrStale) {
		r.done(result{e: e, outcome: store.OutPending, err: cause})
		return
	}
	if e.attempt-e.uncounted == 1 && c.DeadlineUS > 0 && c.Now > c.DeadlineUS {
		r.done(result{e: e, outcome: store.OutSkipped, err: errDeadline})
		return
	}
	r.execute(ctx, e)
}

// promote makes jobs available whose time has come by the database's clock, and returns how long it is until the next one. A job that is
// held waits until no older one of its schedule is left.
func (r *Runner) promote(ctx context.Context) (time.Duration, error) {
	due, now, err := r.store.NextDue(ctx, true)
	if err != nil {
		return 0, err
	}
	if due > now {
		return between(now, due), nil
	}
	n, err := r.store.Promote(ctx)
	if err != nil || len(n) == 500 {
		return 0, err
	}
	// With many jobs that wait for their keys the look takes long: then it is seldom.
	if began := time.Now(); !began.Before(r.limitsAfter) {
		more, err := r.letWaiting(ctx)
		if err != nil || more {
			return 0, err
		}
		r.limitsAfter = time.Now().Add(20 * time.Since(began))
	}
	due, now, err = r.store.NextDue(ctx, false)
	return min(between(now, due), r.cfg.Poll), err
}

// between is the time from now to due, both in microseconds: 0 for what is past, and a minute at most.
func between(now, due int64) time.Duration {
	if due <= now {
		return 0
	}
	return time.Duration(min(due-now, time.Minute.Microseconds())) * time.Microsecond
}
