package jobs

import (
	"context"
	"slices"
	"time"

	"github.com/nines-go/nines/jobs/internal/store"
)

// A resultWriter writes results by compare-and-set, and returns the outcome that it has stored for
// each. That is "" if the attempt is stale, for example because the job was rescued.
type resultWriter func(ctx context.Context, group []result) (outcomes []string, err error)

// These replace the outcome of a result that was not written.
const (
	outLocked = "locked" // another transaction has locked the job
	outLeft   = "left"   // the round has used up its time on other results
)

// writePlain is the resultWriter for plain successes, which need no transaction.
func (r *recorder) writePlain(ctx context.Context, group []result) ([]string, error) {
	attempts := make([]store.Attempt, len(group))
	for i, res := range group {
		attempts[i] = res.e.fence()
	}
	stale, locked, err := r.store.Attempts().Complete(ctx, attempts)

	outcomes := make([]string, len(group))
	for i, a := range attempts {
		if slices.Contains(locked, a) {
			outcomes[i] = outLocked
		} else if !slices.Contains(stale, a) {
			outcomes[i] = store.OutSucceeded
		}
	}
	return outcomes, err
}

// writeFree is the resultWriter for store.Attempts.FinishFree. It reports all jobs that the
// statement has skipped as locked.
func (r *recorder) writeFree(ctx context.Context, group []result) ([]string, error) {
	node := r.nodeName()
	var rows []store.Result
	for _, res := range group {
		if res.outcome != group[0].outcome {
			break
		}
		rows = append(rows, res.row(node))
	}
	deadline, _ := ctx.Deadline()
	tried, recorded, err := r.store.Attempts().FinishFree(ctx, rows, time.Until(deadline)/3*2)

	outcomes := slices.Repeat([]string{outLeft}, len(group))
	for i, row := range rows[:tried] {
		outcomes[i] = outLocked
		if recorded[row.ID] {
			outcomes[i] = row.Outcome
		}
	}
	return outcomes, err
}

// writeOthers is the resultWriter for any result. One query confirms those that CompleteTx has
// committed, and the rest share a transaction.
func (r *recorder) writeOthers(ctx context.Context, group []result) ([]string, error) {
	// A result with progress needs the transaction even after CompleteTx, because writeOne has to
	// store that progress.
	var completing []int64
	for _, res := range group {
		if res.e.completing.Load() && res.e.latestProgress() == nil {
			completing = append(completing, res.e.id)
		}
	}
	committed, err := r.store.Attempts().Completed(ctx, completing...)
	if err != nil {
		return nil, err
	}

	var ids, ending []int64
	var open []result
	for _, res := range group {
		if committed.Has(res.e.fence()) {
			continue
		}
		open = append(open, res)
		ids = append(ids, res.e.id)

		// WithFree skips a job in ending if its unique key is locked. Left out, the job waits.
		if res.endsJob() && !res.waitForKey {
			ending = append(ending, res.e.id)
		}
	}

	var locked []int64
	var written map[*execution]string
	if len(open) > 0 {
		// Two attempts may belong to one job. The group is sorted by ID, so they are adjacent.
		locked, err = r.store.WithFree(ctx, slices.Compact(ids), ending, func(tx *store.Store, free []int64) (err error) {
			open = slices.DeleteFunc(open, func(res result) bool { return !slices.Contains(free, res.e.id) })
			written, err = r.writeInTx(ctx, tx, open)
			return err
		})
	}

	outcomes := make([]string, len(group))
	for i, res := range group {
		switch {
		case committed.Has(res.e.fence()):
			outcomes[i] = store.OutSucceeded
		case slices.Contains(locked, res.e.id):
			outcomes[i] = outLocked
		default:
			outcomes[i] = written[res.e]
		}
	}
	return outcomes, err
}

// writeInTx writes results whose jobs tx has locked. It writes at least one, and begins no more
// after a part of the time that ctx has left, so that the transaction commits over any link.
func (r *recorder) writeInTx(ctx context.Context, tx *store.Store, group []result) (map[*execution]string, error) {
	deadline, _ := ctx.Deadline()
	if len(group) > 1 { // A result that hangs must release the jobs of the others in time.
		if err := tx.Attempts().BoundStatements(ctx, time.Until(deadline)/3*2); err != nil {
			return nil, err
		}
	}

	left := time.Until(deadline)
	until := time.Now().Add(left / 5)
	if left <= r.times.lastTry { // A hard stop has no time for many transactions.
		until = time.Now().Add(left / 2)
	}

	node := r.nodeName()
	rows := make([]store.Result, len(group))
	var withoutProgress []store.Result
	for i, res := range group {
		rows[i] = res.row(node)
		if res.e.latestProgress() == nil {
			withoutProgress = append(withoutProgress, rows[i])
		}
	}
	inBulk, err := tx.Attempts().FinishMany(ctx, withoutProgress, until)

	// The results that FinishMany has left take statements of their own.
	outcomes := make(map[*execution]string, len(group))
	for i := 0; i < len(group) && err == nil; i++ {
		switch e := group[i].e; {
		case inBulk[rows[i].Attempt]:
			outcomes[e] = rows[i].Outcome
		case i > 0 && time.Now().After(until):
			outcomes[e] = outLeft
		default:
			outcomes[e], err = writeOne(ctx, tx, e, rows[i])
		}
	}
	return outcomes, err
}

// writeOne writes a single result with its progress, and returns the outcome that is stored.
func writeOne(ctx context.Context, tx *store.Store, e *execution, row store.Result) (outcome string, err error) {
	if p := e.latestProgress(); p != nil {
		if err := tx.Attempts().KeepProgress(ctx, row.Attempt, *p); err != nil {
			return "", err
		}
	}

	if e.completing.Load() { // It may have committed before tx locked the job.
		committed, err := tx.Attempts().Completed(ctx, e.id)
		if err != nil {
			return "", err
		}
		if committed.Has(row.Attempt) {
			return store.OutSucceeded, nil
		}
	}
	return tx.Attempts().Finish(ctx, row)
}
