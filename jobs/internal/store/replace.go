package store

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
)

// ErrOtherOrder refuses a job that cannot supersede a running one.
var ErrOtherOrder = errors.New("cannot replace it: keep one OrderKey for each UniqueKey, or enqueue again when that job has ended")

// insertWhileWaiting inserts j unless a waiting job has its unique key. It takes the key from a job
// that runs, or that would resume at a checkpoint, because either may be past the change that j is
// about. Call it within a transaction: the lock on the waiting job keeps that job from starting
// before the change is visible.
func (s Inserts) insertWhileWaiting(ctx context.Context, j NewJob) (int64, error) {
	if j.Delay > 0 {
		now, err := s.Now(ctx)
		if err != nil {
			return 0, err
		}
		j.RunUS = now + j.Delay.Microseconds()
	}

	// On MySQL a failed insert shares a lock on the key, and two of them could not take it over.
	id, err := s.findDuplicate(ctx, s.selectLive(), j.Kind, s.storedKey(j.UniqueKey))
	if err != nil && !errors.Is(err, ErrDuplicate) {
		return 0, err
	}

	ownOrder := ExplicitOrderKey(j.OrderKey)
	var loser int64       // the job that has lost the key
	var loserOrder string // its order key
	for range 100 {
		h, err := s.lockHolder(ctx, id, j)
		if err != nil {
			return 0, err
		}

		switch {
		case h.state < Running && j.Replace && !h.starved:
			return id, s.replace(ctx, id, j)
		case h.state < Running && !j.Replace && !h.resumes:
			return id, ErrDuplicate
		case h.state == Running && j.Replace && ownOrder != "" && h.keepsOrderKey() && h.orderKey != ownOrder:
			// A job has one line, so the new one could not wait both in its own and for the holder.
			return 0, fmt.Errorf("job %d has the unique key and runs with the OrderKey %q, so a job with the OrderKey %q %w",
				id, h.orderKey, ownOrder, ErrOtherOrder)
		case h.state < Done:
			if err := s.run(ctx, `UPDATE nines_jobs SET unique_key=NULL WHERE id=?`, id); err != nil {
				return 0, err
			}
			loser = id
			loserOrder = h.orderKey
			if j.Replace && h.keepsOrderKey() {
				j.OrderKey = h.orderKey
			}
		}

		if id, err = s.insertOne(ctx, j); err == nil && j.Replace && loser != 0 {
			err = s.Attempts().supersede(ctx, loser, j.UniqueKey) // only now, since the caller may commit after an error
			if err == nil && loserOrder != j.OrderKey {
				err = s.Attempts().joinLine(ctx, loser, j.OrderKey)
			}
		}
		if !errors.Is(err, ErrDuplicate) {
			return id, err
		}
	}
	return 0, errors.New("the unique key keeps changing hands: try again")
}

// waitStart is the time from which NewJob.MaxDelay counts. Each attempt starts a new wait.
const waitStart = `CASE WHEN started_us>created_us THEN started_us ELSE created_us END`

// A keyHolder is the job that has a unique key. Its state is Done if there is none.
type keyHolder struct {
	state   State
	resumes bool // it has a checkpoint
	// starved is set if callers queue for its lock after its longest wait. Runners skip locked rows,
	// so it may never start unless it loses the key as if it had.
	starved bool

	orderKey string
}

// keepsOrderKey reports whether other jobs may rely on the holder's place in its line, so that its
// successor has to join that line. Otherwise the holder joins the line of its successor.
func (h keyHolder) keepsOrderKey() bool {
	waitsInLine := h.orderKey != "" && h.state == Blocked
	return waitsInLine || ExplicitOrderKey(h.orderKey) != ""
}

// lockHolder locks the job id, which had the key of j, unless id is 0.
func (s Inserts) lockHolder(ctx context.Context, id int64, j NewJob) (keyHolder, error) {
	h := keyHolder{state: Done}
	overdue := false
	lock := func(mode string) error {
		return s.one(ctx, `SELECT state, COALESCE(order_key,''), position<>'', run_us<={start} AND `+waitStart+`+?<={start}
			FROM {by_id} WHERE id=? AND unique_key IS NOT NULL `+mode,
			[]any{j.MaxDelay.Microseconds(), id}, &h.state, &h.orderKey, &h.resumes, &overdue)
	}

	if id == 0 {
		return h, nil
	}

	bounded := j.MaxDelay > 0 && !s.Restricted()
	if bounded {
		if err := lock(`{lock}`); !errors.Is(err, sql.ErrNoRows) {
			return h, err
		}
	}

	err := lock(`{wait}`)
	if err == nil && bounded && overdue && h.state < Running {
		// If the last job to lose the key still waits, locks are not the cause, and jobs would pile up.
		last := Done
		const state = `(SELECT state FROM nines_jobs j WHERE j.id=job_id AND j.kind=?)`
		err = s.one(ctx, `SELECT `+state+` FROM nines_job_events WHERE topic={superseded} AND limit_key=?
			AND `+state+` IS NOT NULL ORDER BY due_us DESC, id DESC LIMIT 1`,
			[]any{j.Kind, s.storedKey(j.UniqueKey), j.Kind}, &last)
		h.starved = last >= Running
	}

	if errors.Is(err, sql.ErrNoRows) {
		err = nil
	}
	return h, err
}

// replace gives a locked, waiting job the contents of j. Unless j has a time, a job that is due
// keeps its place in the queue.
func (s Inserts) replace(ctx context.Context, id int64, j NewJob) error {
	runUS := `CASE WHEN run_us<{start} THEN run_us ELSE {start} END`
	if latest := waitStart + `+` + number(j.MaxDelay.Microseconds()); j.MaxDelay > 0 {
		runUS = fmt.Sprintf(`CASE WHEN %[1]s>%[2]d THEN %[2]d WHEN %[1]s>{start} THEN %[1]s ELSE %[3]s END`, latest, j.RunUS, runUS)
	} else if j.RunUS != 0 {
		runUS = number(j.RunUS)
	}

	err := s.run(ctx, `UPDATE nines_jobs SET args=?, metadata=?, queue=?, priority=?, max_attempts=?,
		outcome='pending', uncounted=attempt, crashes=0, position='', error='', progress=0, note='',
		held=CASE WHEN state={blocked} THEN held ELSE `+timeHold+` END,
		state=CASE WHEN state={blocked} THEN state
			WHEN limit_key IS NULL AND `+runUS+`<={start} THEN {ready} ELSE {scheduled} END,
		run_us=`+runUS+` WHERE id=?`,
		j.Args, j.Metadata, s.subqueue(j.Queue, j.Tenant), j.Priority, j.MaxAttempts, id)
	if err != nil {
		return err
	}
	return s.Events().announce(ctx, []int64{id}, ` AND limit_key IS NOT NULL`) // it may have given up a place
}
