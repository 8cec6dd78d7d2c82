package store

import (
	"context"
	"database/sql"
	"slices"
	"time"

	"github.com/nines-go/nines/internal/dialect"
)

const (
	succeeded = `state={done}, outcome='succeeded', progress=100, error='', done_us={start}, order_turn=NULL`
	// outcomeBefore is the outcome that a running job had before it was claimed.
	outcomeBefore = `CASE WHEN attempt-uncounted>1 THEN 'retryable' ELSE 'pending' END`
	// stateBefore and holdBefore return an interrupted job to its queue. A suspect stays one,
	// because the attempt has not shown that it is harmless.
	stateBefore = `CASE WHEN crashes<{suspect} THEN {ready} ELSE {scheduled} END`
	holdBefore  = `CASE WHEN crashes<{suspect} THEN {no_hold} ELSE {for_isolation} END`
)

func (s *Store) isRunning(owner string, attempt int64) string {
	return ` AND attempt=` + number(attempt) + ` AND owner=` + s.quote(owner) + ` AND state+0={running}`
}

// CompleteSQL returns the statement that makes jobs with one owner and attempt number succeed. It
// never waits for a lock: it leaves out locked jobs, and on MySQL those with a unique key.
func (s *Store) CompleteSQL(owner string, attempt int64, ids []int64) (string, []any) {
	return s.updateFreeSQL(ids, succeeded, s.isRunning(owner, attempt)+s.ifMySQL(` AND live_key IS NULL`, ``))
}

// completeFree runs CompleteSQL. MariaDB can refuse to wait in a plain UPDATE, which costs a quarter
// less and almost always meets no lock.
func (s *Store) completeFree(ctx context.Context, owner string, attempt int64, ids []int64) (int64, error) {
	if s.mariaDB.Load() {
		n, err := s.exec(ctx, `SET STATEMENT innodb_lock_wait_timeout=0 FOR UPDATE {by_id} SET `+succeeded+
			` WHERE id IN (`+numbers(ids)+`)`+s.isRunning(owner, attempt)+` AND live_key IS NULL`)
		if _, refused := s.d.Code(err); !refused {
			return n, err
		}
	}
	query, args := s.CompleteSQL(owner, attempt, ids)
	return s.exec(ctx, query, args...)
}

// Complete makes attempts of one owner succeed. It returns those that are stale, and
// those whose jobs another transaction has locked.
func (s *Store) Complete(ctx context.Context, batch []Attempt) (stale, locked []Attempt, err error) {
	for attempt, ids := range byNumber(batch) {
		owner := batch[0].Owner
		n, err := s.completeFree(ctx, owner, attempt, ids)
		if err != nil {
			return nil, nil, err
		}
		if int(n) == len(ids) {
			continue
		}
		running, done, err := s.attemptStates(ctx, owner, attempt, ids)
		if err == nil && len(running) > 0 && s.d == dialect.MySQL {
			var skipped []int64
			var ended int
			skipped, err = s.WithFree(ctx, running, running, func(tx *Store, free []int64) (err error) {
				ended, err = tx.updateIDs(ctx, free, succeeded, s.isRunning(owner, attempt))
				return err
			})
			if err == nil && len(skipped) == 0 && ended == len(running) {
				running, done = nil, append(done, running...)
			} else if err == nil {
				running, done, err = s.attemptStates(ctx, owner, attempt, ids)
			}
		}
		if err != nil {
			return nil, nil, err
		}
		for _, id := range ids {
			if a := (Attempt{id, attempt, owner}); slices.Contains(running, id) {
				locked = append(locked, a)
			} else if !slices.Contains(done, id) {
				stale = append(stale, a)
			}
		}
	}
	return stale, locked, nil
}

// attemptStates returns the jobs in which the attempt is still running, and those that it has
// ended.
func (s *Store) attemptStates(ctx context.Context, owner string, attempt int64, ids []int64) (running, done []int64, err error) {
	err = s.each(ctx, `SELECT id, state FROM {by_id} WHERE id IN (`+numbers(ids)+`)
		AND attempt=`+number(attempt)+` AND owner=`+s.quote(owner), nil, func(rows *sql.Rows) error {
		var id int64
		var state State
		err := rows.Scan(&id, &state)
		switch state {
		case Running:
			running = append(running, id)
		case Done:
			done = append(done, id)
		}
		return err
	})
	return running, done, err
}

func byNumber(attempts []Attempt) map[int64][]int64 {
	ids := map[int64][]int64{}
	for _, a := range attempts {
		ids[a.Number] = append(ids[a.Number], a.ID)
	}
	return ids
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
// Call it within a transaction.
func (s *Store) Finish(ctx context.Context, a Attempt, res Result) (string, error) {
	const (
		uncounted = `outcome=` + outcomeBefore + `, owner=NULL, uncounted=uncounted+1, deadline_us=0`
		later     = `state={scheduled}, held=` + timeHold + `, crashes=0, run_us={now}+?, `
		ended     = `state={done}, done_us={now}, order_turn=NULL, outcome=?, error=?`
	)
	history := `, errors=` + s.concat(s.asText(`?`), s.asText(`{now}`), s.asText(`?`))
	set, args, again := ended, []any{res.Outcome, res.Error}, false
	switch res.Outcome {
	case OutRetryable:
		set, again = later+`outcome='retryable', owner=NULL, error=?`+history, true
		args = []any{res.Delay.Microseconds(), res.Error, res.HistoryBefore, res.HistoryAfter}
	case OutPending:
		set, args, again = `state=`+stateBefore+`, held=`+holdBefore+`, `+uncounted, nil, true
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
		query += ` AND NOT ` + cancelRequested + ` AND NOT ` + s.isSuperseded()
	}
	switch n, err := s.exec(ctx, query, a.args(args...)...); {
	case n > 0 && (res.Outcome == OutFailed || res.Outcome == OutDiscarded):
		return res.Outcome, s.reportFailures(ctx, []int64{a.ID}, ``)
	case n > 0 || err != nil:
		return res.Outcome, err
	case again: // the job was superseded, or a request to cancel it came before the result
		reason, err := s.cancelReason(ctx, a.ID, res.Error)
		if err != nil {
			return "", err
		}
		return s.Finish(ctx, a, Result{Outcome: OutCancelled, Error: reason})
	}
	return "", nil
}

// Release returns running jobs of an owner to their queues without counting the attempts. It skips
// locked jobs.
func (s *Store) Release(ctx context.Context, owner string, ids []int64) (n int, err error) {
	_, err = s.WithFree(ctx, ids, nil, func(tx *Store, free []int64) error {
		n, err = tx.updateIDs(ctx, free, `held=`+holdBefore+`,
			state=CASE WHEN cancel=1 THEN {done} ELSE `+stateBefore+` END,
			outcome=CASE WHEN cancel=1 THEN 'cancelled' ELSE `+outcomeBefore+` END,
			owner=NULL, uncounted=uncounted+1, done_us={now}`,
			` AND state+0={running} AND owner=`+s.quote(owner))
		if err == nil {
			err = tx.cancelSuperseded(ctx, free)
		}
		if err != nil {
			return err
		}
		return tx.announce(ctx, free, ``)
	})
	return n, err
}
