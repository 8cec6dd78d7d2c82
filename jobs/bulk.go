package jobs

import (
	"context"
	"fmt"

	"github.com/nines-go/nines/jobs/internal/store"
)

// RetryMany is like Retry for the jobs that f selects, and returns how many it changed. It skips a
// job whose unique key is in use, or that [EnqueueOptions.Replace] has superseded. Set f.States, or
// jobs that succeeded will also run again.
//
// RetryMany, CancelMany and DeleteMany reject a filter that selects every job. f.Limit restricts
// them to the newest jobs that they can change. They work in several short transactions, so after
// an error the jobs that were counted stay changed.
func (r *Runner) RetryMany(ctx context.Context, f Filter) (int, error) {
	return r.bulk(ctx, "retry", f, r.store.Control().RetryMany)
}

// CancelMany is like Cancel for the jobs that f selects. It returns how many it cancelled or asked
// to stop; running jobs learn of it within a second. See RetryMany for the rules of bulk calls.
func (r *Runner) CancelMany(ctx context.Context, f Filter) (int, error) {
	return r.bulk(ctx, "cancel", f, r.cancel)
}

// DeleteMany deletes the jobs that f selects, except running ones, and returns their number. A job
// that depends on a deleted job is cancelled unless that one had succeeded. See RetryMany for the
// rules of bulk calls.
func (r *Runner) DeleteMany(ctx context.Context, f Filter) (int, error) {
	return r.bulk(ctx, "delete", f, r.store.Control().DeleteMany)
}

func (r *Runner) bulk(ctx context.Context, verb string, f Filter, do func(context.Context, store.Filter) (int, error)) (int, error) {
	if err := r.ensureTables(ctx); err != nil {
		return 0, err
	}

	n, err := do(ctx, store.Filter(f))
	if n > 0 {
		r.notifier.wake(topicDue)
	}
	if err != nil {
		return n, fmt.Errorf("jobs: %s many: %w", verb, err)
	}
	return n, nil
}
