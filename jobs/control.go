package jobs

import (
	"context"
	"fmt"
	"strconv"

	"github.com/nines-go/nines/jobs/internal/store"
)

// Cancel ends a job: at once when it waits; when it runs, by the end of its context with ErrCancelled, on its own node within a second.
// What has finished stays as it is, which is no error. ErrNotFound for an id that is not there (any more).
func (r *Runner) Cancel(ctx context.Context, id int64) error {
	if err := r.ensure(ctx); err != nil {
		return err
	}
	fail := func(err error) error { return fmt.Errorf("jobs: cancel job %d: %w", id, err) }
	for ctx.Err() == nil {
		ok, err := r.store.CancelWaiting(ctx, id)
		if err != nil {
			return fail(err)
		}
		if ok {
			r.wake(topicDue) // a slot behind it may be held
			return nil
		}
		if err = r.store.RequestCancel(ctx, id); err != nil {
			return fail(err)
		}
		switch state, cancel, err := r.store.StateOf(ctx, id); {
		case err != nil:
			return fail(err)
		case state == store.Done:
			return nil
		case state == store.Running && cancel:
			r.sendCancel(id)
			return nil
		}
		// It was claimed, or went back to its queue, between two of the statements: neither has met it.
	}
	return fail(context.Cause(ctx))
}

func (r *Runner) sendCancel(id int64) {
	r.cancelHere(id)
	if r.cfg.Cluster != nil {
		r.cfg.Cluster.TryBroadcast(topicCancel, strconv.AppendInt(nil, id, 10))
	}
}

// Retry makes a finished job available again, whatever its outcome, with at least one more attempt; one that waits for its time may run
// now. A job that failed goes on from the position that it saved, one that had succeeded begins anew. A running one is left alone. ErrNotFound for an id that is not there; ErrDuplicate when its unique key is live again.
// If the connection is lost before the response, the error is ErrUnknownOutcome.
func (r *Runner) Retry(ctx context.Context, id int64) error {
	if err := r.ensure(ctx); err != nil {
		return err
	}
	fail := func(err error) error { return fmt.Errorf("jobs: retry job %d: %w", id, err) }
	ok, err := r.store.Retry(ctx, id)
	if err != nil {
		return fail(err)
	}
	if ok {
		r.wake(topicDue)
		return nil
	}
	switch state, _, err := r.store.StateOf(ctx, id); {
	case err != nil:
		return fail(err)
	case state == store.Done:
		return fail(ErrDuplicate)
	}
	return nil
}

// RunNow enqueues a job of a schedule beside its slots, whether it is paused or not, and whatever Enabled says. ErrNotFound for a schedule that nobody registered.
func (r *Runner) RunNow(ctx context.Context, schedule string) error {
	if err := r.ensure(ctx); err != nil {
		return err
	}
	if err := r.registered(ctx, schedule); err != nil {
		return fmt.Errorf("jobs: run schedule %q now: %w", schedule, err)
	}
	if err := r.store.RunNow(ctx, schedule); err != nil {
		return fmt.Errorf("jobs: run schedule %q now: %w", schedule, err)
	}
	r.wake(topicDue)
	return nil
}

// Pause stops a schedule's slots for the whole cluster, or lets them go on. Slots of the pause are not caught up. It lasts over restarts.
func (r *Runner) Pause(ctx context.Context, schedule string, on bool) error {
	if err := r.ensure(ctx); err != nil {
		return err
	}
	err := r.registered(ctx, schedule)
	if err == nil {
		err = r.pause(ctx, schedule, on)
	}
	if err != nil {
		return fmt.Errorf("jobs: pause schedule %q: %w", schedule, err)
	}
	r.wake(topicTick)
	return nil
}

// registered writes the schedule's row if this process has not got round to it.
func (r *Runner) registered(ctx context.Context, name string) error {
	r.mu.Lock()
	s := r.schedules[name]
	waiting := s != nil && !s.written
	r.mu.Unlock()
	if !waiting {
		return nil
	}
	_, err := r.register(ctx)
	return err
}

func (r *Runner) pause(ctx context.Context, name string, on bool) error {
	for ctx.Err() == nil {
		row, now, err := r.store.Schedule(ctx, name)
		s := schedule{Schedule: row}
		switch {
		case err != nil:
			return err
		case on == s.Paused:
			return nil
		}
		next := s.NextUS
		if !on {
			if next, err = s.nextAfter(now); err != nil {
				return err
			}
		}
		ok, err := r.store.PauseSchedule(ctx, &row, on, next)
		if err != nil || ok {
			return err
		}
	}
	return ctx.Err()
}
