package jobs

import (
	"context"
	"fmt"

	"github.com/nines-go/nines/jobs/internal/store"
)

// Cancel cancels a waiting job at once. The context of a running job ends within a second, with the
// cause ErrCancelled, even if its worker has a transaction open. Cancel does nothing to a finished
// job, and returns ErrNotFound for an unknown one.
func (r *Runner) Cancel(ctx context.Context, id int64) error {
	defer r.store.IfWriterIsSlow(func() { r.notifier.sendCancels([]int64{id}) })()
	return r.changeOne(ctx, "cancel", id, func(ctx context.Context, f store.Filter) (int, error) {
		switch done, err := r.store.Control().CancelPlain(ctx, id); {
		case err != nil:
			return 0, err
		case done:
			return 1, nil
		}
		return r.cancel(ctx, f)
	})
}

// cancel cancels jobs and stops their workers.
func (r *Runner) cancel(ctx context.Context, f store.Filter) (int, error) {
	return r.store.Control().CancelMany(ctx, f, r.notifier.sendCancels)
}

// Retry makes a finished or delayed job due now and resets its attempt count. The job keeps its
// checkpoint unless it had succeeded. A finished job waits again for its dependencies, its keys and
// the other jobs of its schedule. Retry does nothing to a running job. A superseded job takes its
// unique key back and runs with its old arguments.
//
// It returns ErrNotFound for an unknown job, ErrDuplicate if another unfinished job has its unique
// key, and ErrUnknownOutcome if the connection or the context ended before the response.
func (r *Runner) Retry(ctx context.Context, id int64) error {
	return r.changeOne(ctx, "retry", id, r.store.Control().Retry)
}

// changeOne makes a bulk change to one job.
func (r *Runner) changeOne(ctx context.Context, verb string, id int64, change func(context.Context, store.Filter) (int, error)) error {
	if err := r.ensureTables(ctx); err != nil {
		return err
	}

	n, err := change(ctx, store.Filter{IDs: []int64{id}})
	if n > 0 {
		r.notifier.wake(topicDue)
	} else if err == nil {
		_, err = r.store.Reports().StateOf(ctx, id)
	}
	if err != nil {
		return fmt.Errorf("jobs: %s job %d: %w", verb, id, err)
	}
	return nil
}
