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
