package jobs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"time"

	"github.com/nines-go/nines/internal/backoff"
	"github.com/nines-go/nines/internal/connbudget"
	"github.com/nines-go/nines/internal/cpulag"
	"github.com/nines-go/nines/jobs/internal/store"
)

var errDeadline = errors.New("not started within its StartDeadline")

// completeBatch is the maximum number of results that are recorded together.
const completeBatch = 500

// outLocked replaces the outcome of a result that was not recorded because another transaction has
// locked its job.
const outLocked = "locked"

// result describes how an attempt ended. The outcome store.OutPending means that the attempt was
// interrupted: the job returns to its queue, and the attempt does not count.
type result struct {
	e       *execution
	outcome string
	err     error
	delay   time.Duration // until the next attempt
	took    time.Duration
	logAt   time.Time // when to log that the job is still locked; zero once that is done
	// waitForKey makes the write wait for a lock on the job's unique key instead of skipping the
	// job.
	waitForKey bool
}

// endsJob reports whether the job has no further attempt.
func (res result) endsJob() bool {
	return res.outcome != store.OutPending && res.outcome != store.OutRetryable && res.outcome != store.OutSnoozed
}

// recorder writes the results of attempts to the database, counts and logs them, and wakes the jobs
// that were waiting for them. It is safe for concurrent use.
type recorder struct {
	*env
	attempts      *attemptSet
	promoter      *promoter
	notifier      *notifier
	clusterLimits map[string]int
	counters      counters
}

// record records a batch of results and removes their attempts from the attemptSet. It returns the
// results that it had to skip because their jobs are locked. Plain successes, the common case, are
// written in bulk.
func (r *recorder) record(runCtx context.Context, batch []result) (locked []result) {
	// Sort by ID, because all transactions lock jobs in that order to avoid deadlocks.
	slices.SortFunc(batch, func(a, b result) int { return cmp.Compare(a.e.id, b.e.id) })
	var plain, others []result
	var attempts []store.Attempt
	for _, res := range batch {
		a := res.e.fence()
		if res.outcome == store.OutSucceeded && res.e.currentOutput() == "" && res.e.latestProgress() == nil &&
			!res.waitForKey && a.Server == "" && r.attempts.isCurrent(res.e) { // see Complete
			plain = append(plain, res)
			attempts = append(attempts, a)
		} else {
			others = append(others, res)
		}
	}

	unrecorded := attempts
	var skipped []store.Attempt
	r.retry(runCtx, "record results", func(ctx context.Context) error {
		stale, locked, err := r.store.Attempts().Complete(ctx, attempts)
		if err == nil {
			unrecorded = stale
			skipped = locked
		}
		return err
	})
	outcomes := r.recordOthers(runCtx, others)

	promote := false
	freedClusterSlot := false
	var changes store.Changes
	settle := func(res result, outcome string) {
		if outcome == outLocked {
			locked = append(locked, res)
			return
		}

		e := res.e
		r.attempts.remove(e)
		promote = promote || e.schedule != "" || outcome == store.OutPending || outcome == store.OutRetryable || outcome == store.OutSnoozed
		freedClusterSlot = freedClusterSlot || r.clusterLimits[e.queue] > 0
		changes.Add(store.LimitKey{Kind: e.kind, Key: e.limitKey}, e.orderKey)
		if !r.promoter.independent.Load() {
			changes.Ended = append(changes.Ended, e.id)
		}

		if outcome == store.OutFailed || outcome == store.OutDiscarded {
			r.notifier.wakeFailures.send()
		}
		r.report(res, outcome)
	}

	for i, res := range plain {
		outcome := ""
		if slices.Contains(skipped, attempts[i]) {
			outcome = outLocked
		} else if !slices.Contains(unrecorded, attempts[i]) {
			outcome = store.OutSucceeded
		}
		settle(res, outcome)
	}
	for i, res := range others {
		settle(res, outcomes[i])
	}

	if !changes.Empty() {
		ctx, stop := cpulag.WithTimeout(runCtx, r.times.record) // after a hard stop, settle only defers
		if err := r.promoter.settle(connbudget.WithTask(ctx, "settle"), changes); err != nil && runCtx.Err() == nil {
			r.reportError("release the next jobs", err)
		}
		stop()
	}

	if promote { // a schedule's next job may be free to start, or a retry may be the next job due
		r.notifier.wakeLocal(topicDue)
	}
	if freedClusterSlot { // another node may be waiting for room under Config.ClusterLimits
		r.notifier.broadcast(topicWake)
	}
	return locked
}

// retry calls fn with backoff until it succeeds or runCtx ends. If runCtx has ended already, fn
// gets one short try.
func (r *recorder) retry(runCtx context.Context, op string, fn func(ctx context.Context) error) {
	for n := 0; ; n++ {
		ctx, stop := cpulag.WithTimeout(context.WithoutCancel(runCtx), r.times.record)
		if runCtx.Err() != nil {
			ctx, stop = context.WithTimeout(context.WithoutCancel(runCtx), r.times.lastTry)
		}
		err := fn(connbudget.WithTask(ctx, op))
		stop()
		if err == nil {
			return
		}
		r.reportError(op, err)
		if runCtx.Err() != nil || backoff.Sleep(runCtx, backoff.Delay(n, 20*time.Millisecond, time.Second)) != nil {
			return
		}
	}
}

// maxRejections is how often the database may reject a result, while it accepts another write to
// the same row, before the result is replaced by its fallback.
const maxRejections = 3

// recordOthers records the results that are not plain successes, and returns the outcome of each as
// recordOne does. It first tries one transaction for all of them. If that fails, it records each
// result separately, so that one that the database rejects does not hold up the others.
func (r *recorder) recordOthers(runCtx context.Context, batch []result) []string {
	outcomes := make([]string, len(batch))
	rejections := make([]int, len(batch))
	var left []int
	together := true

	r.retry(runCtx, "record results", func(ctx context.Context) error {
		if together {
			err := r.recordInTx(ctx, batch, outcomes)
			if err == nil || ctx.Err() != nil {
				return err
			}
			together = false
			for i := range batch {
				left = append(left, i)
			}
		}

		var errs []error
		var again []int
		for n, i := range left {
			err := r.recordInTx(ctx, batch[i:i+1], outcomes[i:i+1])
			if err == nil {
				continue
			}

			// the failure is not specific to this result
			if r.store.Attempts().Touch(ctx, batch[i].e.fence()) != nil {
				errs = append(errs, err)
				again = append(again, left[n:]...)
				break
			}

			switch rejections[i]++; rejections[i] {
			case maxRejections:
				batch[i] = batch[i].fallback(err)
			case 2 * maxRejections:
				// the fallback failed too; the claimer will release the job as a lost claim
				r.log.Error("jobs: the database rejects every result of a job", "job", batch[i].e.id, "kind", batch[i].e.kind, "error", err)
				continue
			}
			errs = append(errs, err)
			again = append(again, i)
		}
		left = again
		return errors.Join(errs...)
	})
	return outcomes
}

// fallback returns the result to record if the database keeps rejecting res. It has the database's
// error in ASCII, and neither the error history nor the progress. A success becomes a failure,
// because its output is lost.
func (res result) fallback(err error) result {
	if res.outcome == store.OutSucceeded || res.outcome == store.OutWarning {
		res.outcome = store.OutFailed
	}
	res.err = fmt.Errorf("the database refuses the result of the attempt: %s", strconv.QuoteToASCII(truncateText(err.Error(), 1000)))
	res.e.errorHistory = ""
	res.e.mu.Lock()
	defer res.e.mu.Unlock()
	res.e.progress.latest = nil
	return res
}

// recordInTx records results in one transaction. It sets each element of outcomes as recordOne
// does, or to outLocked.
func (r *recorder) recordInTx(ctx context.Context, batch []result, outcomes []string) error {
	clear(outcomes)
	var ids, ending []int64
	for i, res := range batch {
		// CompleteTx may have committed
		if e := res.e; e.completing.Load() && e.latestProgress() == nil {
			if done, err := r.store.Attempts().Completed(ctx, e.fence()); err != nil {
				return err
			} else if done {
				outcomes[i] = store.OutSucceeded
				continue
			}
		}
		ids = append(ids, res.e.id)
		if res.endsJob() && !res.waitForKey {
			ending = append(ending, res.e.id)
		}
	}
	if len(ids) == 0 {
		return nil
	}

	recorded := slices.Clone(outcomes)
	locked, err := r.store.WithFree(ctx, slices.Compact(ids), ending, func(tx *store.Store, free []int64) (err error) {
		for i := 0; i < len(batch) && err == nil; i++ {
			if outcomes[i] == "" && slices.Contains(free, batch[i].e.id) {
				recorded[i], err = r.recordOne(ctx, tx, batch[i])
			}
		}
		return err
	})
	if err != nil {
		return err
	}

	for i, res := range batch {
		if outcomes[i] == "" && slices.Contains(locked, res.e.id) {
			recorded[i] = outLocked
		}
	}
	copy(outcomes, recorded)
	return nil
}

// recordOne records one result by compare-and-set and returns the outcome that it stored. It
// returns "" if the attempt is stale, for example because the job was rescued.
func (r *recorder) recordOne(ctx context.Context, tx *store.Store, res result) (string, error) {
	e := res.e
	if p := e.latestProgress(); p != nil {
		if err := tx.Attempts().KeepProgress(ctx, e.fence(), *p); err != nil {
			return "", err
		}
	}

	if e.completing.Load() {
		done, err := tx.Attempts().Completed(ctx, e.fence())
		if err != nil {
			return "", err
		}
		if done {
			return store.OutSucceeded, nil
		}
	}

	text := ""
	if res.err != nil {
		text = truncateText(res.err.Error(), maxErrorText)
	}
	before, after := e.history(text, r.nodeName())
	return tx.Attempts().Finish(ctx, e.fence(), store.Result{
		Outcome: res.outcome, Error: text, Output: e.currentOutput(), Delay: res.delay,
		HistoryBefore: before, HistoryAfter: after,
	})
}

// report counts and logs a result. outcome is the one that was stored, or "" if there is none.
func (r *recorder) report(res result, outcome string) {
	r.counters.count(outcome)
	res.e.worker.count(res, outcome)
	log := func(level slog.Level, msg string) {
		attrs := []any{"job", res.e.id, "kind", res.e.kind, "attempt", res.e.attempt - res.e.uncounted, "took", res.took}
		if res.err != nil {
			attrs = append(attrs, "error", fmt.Sprint(res.err))
		}
		r.log.Log(context.Background(), level, msg, attrs...)
	}
	switch outcome {
	case "":
		log(slog.LevelWarn, "jobs: result discarded because the attempt is stale")
	case store.OutFailed, store.OutDiscarded:
		log(slog.LevelError, "jobs: job failed")
	case store.OutWarning:
		log(slog.LevelWarn, "jobs: job completed with a warning")
	case store.OutRetryable:
		log(slog.LevelInfo, "jobs: attempt failed and will be retried")
	}
}
