package jobs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/nines-go/nines/internal/backoff"
	"github.com/nines-go/nines/internal/connbudget"
	"github.com/nines-go/nines/internal/dialect"
	"github.com/nines-go/nines/jobs/internal/store"
)

// Wait blocks until a job has ended, on any node, and returns it as Get does. A job that failed or
// was cancelled is not an error: check Info.State. Wait returns ErrNotFound if the job does not
// exist, so commit the transaction of EnqueueTx first.
//
// Wait polls, at first quickly and then about once per Config.Poll, and holds no connection in
// between. It logs an outage of the database and waits through it, but returns an error that
// waiting cannot cure, such as a missing privilege or a frozen pool. The end of ctx does not affect
// the job.
//
// A Runner that is shutting down starts no job, so a worker may then wait for another node.
func (r *Runner) Wait(ctx context.Context, id int64) (Info, error) {
	var streak dialect.Streak
	var createdUS int64
	logged := false
	for n := 0; ; n++ {
		var j store.Job
		err := r.ensureTables(ctx)
		if err == nil {
			j, err = r.store.Reports().StateOf(ctx, id)
		}
		if err == nil && j.State == store.Done {
			j, err = r.store.Reports().Get(ctx, id)
		}

		createdUS = cmp.Or(createdUS, j.CreatedUS)
		if err == nil && j.CreatedUS != createdUS {
			err = ErrNotFound // a failover has lost the job, and another has its ID
		}

		final := errors.Is(err, ErrNotFound) || errors.Is(err, ErrClosed) || connbudget.IsFrozen(err) ||
			streak.Hopeless(r.dialect, err)
		keepsTrying := err != nil && !final
		if keepsTrying && !logged && ctx.Err() == nil && !streak.Doubtful() {
			r.log.Warn("jobs: Wait cannot read its job and keeps trying", "job", id, "error", err)
			logged = true
		}

		switch {
		case err == nil && j.State == store.Done:
			return infoOf(j), nil
		case final:
		case backoff.Sleep(ctx, backoff.Delay(min(n/2, 30), 5*time.Millisecond, r.cfg.Poll)) == nil:
			continue
		case !errors.Is(err, ctx.Err()):
			err = errors.Join(ctx.Err(), err)
		}
		return Info{}, fmt.Errorf("jobs: wait for job %d: %w", id, err)
	}
}
