package jobs

import (
	"context"
	"fmt"

	"github.com/nines-go/nines/jobs/internal/store"
)

// OpenBatch creates a batch and returns its ID. Add jobs to it with [EnqueueOptions.Batch], and then
// call [Runner.CloseBatch].
//
// The batch is itself a job, its callback, and has that job's ID. The callback stays pending until
// the batch is closed and all members have ended, with any outcome, and is then released exactly
// once. Its worker can pass Job.ID to [Runner.Batch] for the outcomes. Cancelling the callback does
// not affect the members. Retrying it makes it wait again for members that were retried.
//
// opts are the callback's options. They must not have a UniqueKey, an OrderKey or After.
func (r *Runner) OpenBatch(ctx context.Context, callback Args, opts *EnqueueOptions) (int64, error) {
	if err := r.ensureTables(ctx); err != nil {
		return 0, err
	}
	return r.enqueue(ctx, r.store, callback, opts, true)
}

// OpenBatchTx is like OpenBatch, but the batch exists only if tx commits; see [Runner.EnqueueTx].
// With EnqueueManyTx and CloseBatchTx, it creates a whole batch or nothing.
func (r *Runner) OpenBatchTx(ctx context.Context, tx Tx, callback Args, opts *EnqueueOptions) (int64, error) {
	if err := r.checkUsable(tx); err != nil {
		return 0, err
	}
	return r.enqueue(ctx, r.store.With(tx), callback, opts, true)
}

// CloseBatch lets a batch finish once its members have ended, or at once if it has none. Until then
// the batch can still grow, and a running member can always add jobs. CloseBatch waits for the
// transactions that are adding members, and later ones can wait behind it. Calling it again does
// nothing. It returns ErrNotFound if there is no such batch.
func (r *Runner) CloseBatch(ctx context.Context, batch int64) error {
	if err := r.ensureTables(ctx); err != nil {
		return err
	}

	if err := r.store.Batches().CloseBatch(ctx, batch); err != nil {
		return fmt.Errorf("jobs: close batch %d: %w", batch, err)
	}

	r.notifier.wake(topicDue)
	return nil
}

// CloseBatchTx is like CloseBatch, inside tx. Other transactions that add members wait for tx.
func (r *Runner) CloseBatchTx(ctx context.Context, tx Tx, batch int64) error {
	if err := r.checkUsable(tx); err != nil {
		return err
	}

	if err := r.store.With(tx).Batches().CloseBatch(ctx, batch); err != nil {
		return fmt.Errorf("jobs: close batch %d: %w", batch, err)
	}

	r.notifier.wakeAfterCommit(topicDue, 0)
	return nil
}

// BatchInfo is the progress of a batch.
type BatchInfo struct {
	// Open reports that the batch waits for CloseBatch.
	Open bool
	// Total counts the members, including those that have been deleted. It is the sum of the other
	// fields. Succeeded includes warnings, Failed includes discarded jobs, and Cancelled includes
	// jobs that were deleted before they ended.
	Total, Unfinished, Succeeded, Failed, Cancelled int64
}

// Batch returns the progress of a batch, for which it reads each member. It returns ErrNotFound if
// there is no such batch, or its callback has been deleted.
func (r *Runner) Batch(ctx context.Context, batch int64) (BatchInfo, error) {
	if err := r.ensureTables(ctx); err != nil {
		return BatchInfo{}, err
	}

	outcomes, open, err := r.store.Batches().Members(ctx, batch)
	if err != nil {
		return BatchInfo{}, fmt.Errorf("jobs: batch %d: %w", batch, err)
	}

	info := BatchInfo{Open: open}
	for outcome, n := range outcomes {
		info.Total += n
		switch outcome {
		case store.OutPending, store.OutRunning, store.OutRetryable:
			info.Unfinished += n
		case store.OutSucceeded, store.OutWarning:
			info.Succeeded += n
		case store.OutFailed, store.OutDiscarded:
			info.Failed += n
		default:
			info.Cancelled += n
		}
	}
	return info, nil
}

// Batch returns the batch that the job is a member of, or 0. It queries the database.
func (j *Job[A]) Batch(ctx context.Context) (int64, error) {
	batch, err := j.e.executor.store.Batches().BatchOf(ctx, j.ID)
	return batch, j.e.writeError("batch", true, err)
}
