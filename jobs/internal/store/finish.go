package store

import (
	"context"
	"time"

	"github.com/nines-go/nines/internal/dialect"
)

const (
	succeeded = `state={done}, outcome='succeeded', progress=100, error='', done_us={now}`
	// outcomeBefore is the outcome that a running job had before it was claimed.
	outcomeBefore = `CASE WHEN attempt-uncounted>1 THEN 'retryable' ELSE 'pending' END`
)

// CompleteSQL is the statement of Complete on PostgreSQL. It allows the index of running jobs as
// well as the primary key, because a table without statistics would otherwise be scanned.
const CompleteSQL = `UPDATE nines_jobs j SET ` + succeeded + `
	FROM unnest(CAST(? AS bigint[]), CAST(? AS bigint[])) v(id, attempt)
	WHERE j.id=v.id AND j.attempt=v.attempt AND j.owner=? AND j.state={running} RETURNING j.id`

// Complete makes attempts of one owner succeed and returns the IDs of those that were still running.
func (s *Store) Complete(ctx context.Context, batch []Attempt) (done []int64, err error) {
	if len(batch) == 0 {
		return nil, nil
	}
	owner := batch[0].Owner
	if s.d == dialect.Postgres {
		ids, attempts := make([]int64, len(batch)), make([]int64, len(batch))
		for i, a := range batch {
			ids[i], attempts[i] = a.ID, a.Number
		}
		return s.ids(ctx, CompleteSQL, "{"+numbers(ids)+"}", "{"+numbers(attempts)+"}", owner)
	}
	byNumber := map[int64][]int64{}
	for _, a := range batch {
		byNumber[a.Number] = append(byNumber[a.Number], a.ID)
	}
	for attempt, ids := range byNumber {
		query := `UPDATE nines_jobs SET ` + succeeded + ` WHERE id IN (` + numbers(ids) + `)
			AND attempt=? AND owner=? AND state+0={running}`
		var n int64
		if s.d == dialect.SQLite {
			ids, err = s.ids(ctx, query+` RETURNING id`, attempt, owner)
		} else if n, err = s.exec(ctx, query, attempt, owner); n != int64(len(ids)) {
			ids = nil
		}
		if err != nil {
			return done, err
		}
		done = append(done, ids...)
	}
	return done, nil
}

// Result is the end of an attempt.
type Result struct {
	Outcome       string // OutPending returns the job to its queue without counting the attempt
	Error, Output string
	Delay         time.Duration // until the next attempt

	// The column errors becomes HistoryBefore, the current time and HistoryAfter.
	HistoryBefore, HistoryAfter string
}

// Finish records a result and returns the outcome, or "" if the attempt was no longer running.
func (s *Store) Finish(ctx context.Context, a Attempt, res Result) (string, error) {
	const (
		uncounted = `outcome=` + outcomeBefore + `, owner=NULL, uncounted=uncounted+1`
		later     = `state={scheduled}, run_us={now}+?, `
		ended     = `state={done}, done_us={now}, outcome=?, error=?`
	)
	history := `, errors=` + s.concat(s.asText(`?`), s.asText(`{now}`), s.asText(`?`))
	set, args, again := ended, []any{res.Outcome, res.Error}, false
	switch res.Outcome {
	case OutRetryable:
		set, again = later+`outcome='retryable', owner=NULL, error=?`+history, true
		args = []any{res.Delay.Microseconds(), res.Error, res.HistoryBefore, res.HistoryAfter}
	case OutPending:
		set, args, again = `state={ready}, `+uncounted, nil, true
	case OutSnoozed:
		set, args, again = later+uncounted, []any{res.Delay.Microseconds()}, true
	case OutSucceeded:
		set, args = succeeded+`, output=?`, []any{res.Output}
	case OutWarning:
		set, args = set+`, output=?`, append(args, res.Output)
	case OutFailed, OutDiscarded:
		set, args = set+history, append(args, res.HistoryBefore, res.HistoryAfter)
	}
	query := `UPDATE nines_jobs SET ` + set + isAttempt
	if again {
		query += ` AND cancel=0`
	}
	switch n, err := s.exec(ctx, query, a.args(args...)...); {
	case n > 0 || err != nil:
		return res.Outcome, err
	case again: // a request to cancel the job came before the result
		return s.Finish(ctx, a, Result{Outcome: OutCancelled, Error: res.Error})
	}
	return "", nil
}

// Release returns running jobs of an owner to their queues without counting the attempts.
func (s *Store) Release(ctx context.Context, owner string, ids []int64) (int64, error) {
	return s.exec(ctx, `UPDATE nines_jobs SET state=CASE WHEN cancel=1 THEN {done} ELSE {ready} END,
		outcome=CASE WHEN cancel=1 THEN 'cancelled' ELSE `+outcomeBefore+` END,
		owner=NULL, uncounted=uncounted+1, done_us={now}
		WHERE state={running} AND owner=? AND id IN (`+numbers(ids)+`)`, owner)
}
