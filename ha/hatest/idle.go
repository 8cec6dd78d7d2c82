package hatest

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/nines-go/nines/jobs"
)

// checkJobs returns the highest ID of all jobs, or an error for one that WaitIdle must wait for. It
// passes over a job that waits for an unfinished one, because that one is checked too.
func checkJobs(ctx context.Context, runner *jobs.Runner) (newest int64, _ error) {
	pending := map[int64]jobs.Info{}
	firstOfKey := map[string]int64{}
	for job, err := range runner.List(ctx, jobs.Filter{}) { // newest first
		switch {
		case err != nil:
			return 0, err
		case !job.Finished.IsZero():
		case job.State != jobs.StatePending:
			return 0, describe(job)
		default:
			pending[job.ID] = job
			firstOfKey[job.OrderKey] = job.ID
		}
		newest = max(newest, job.ID)
	}

	isPending := func(id int64) bool { return pending[id].ID != 0 }
	for _, job := range pending {
		switch {
		case job.RunAt.After(job.Created) && job.RunAt.After(time.Now()): // enqueued for a later time
		case slices.ContainsFunc(job.After, isPending): // follows another job through After
		case job.OrderKey != "" && firstOfKey[job.OrderKey] != job.ID: // follows one through its key
		default:
			// The job may be the callback of a batch, which waits while that is open or unfinished.
			batch, err := runner.Batch(ctx, job.ID)
			if err != nil && !errors.Is(err, jobs.ErrNotFound) {
				return 0, err
			}
			if !batch.Open && batch.Unfinished == 0 {
				return 0, describe(job)
			}
		}
	}
	return newest, nil
}
