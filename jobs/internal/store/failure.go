package store

import (
	"context"
	"time"
)

// failureHook names the row of nines_job_locks that exists once any node has had a failure hook.
// Without it, failures are not recorded as events.
const failureHook = "failure hook"

const (
	insertFailures = `INSERT INTO nines_job_events (topic, job_id) SELECT {failed}, id FROM `
	hasFailureHook = `EXISTS (SELECT 1 FROM nines_job_locks WHERE name='` + failureHook + `')`
)

// WantFailures makes all nodes record final failures from now on.
func (s Events) WantFailures(ctx context.Context) error { return s.createLock(ctx, failureHook) }

// reportFailures records the final failure of those of the jobs that meet the conditions in and.
func (s Events) reportFailures(ctx context.Context, ids []int64, and string) error {
	if len(ids) == 0 {
		return nil
	}
	where, args := s.hasID(ids)
	return s.run(ctx, insertFailures+`{by_id} WHERE `+where+and+` AND `+hasFailureHook, args...)
}

// Failure is a final failure that the hook has not handled yet.
type Failure struct{ Event, Job int64 }

// TakeFailure returns a failure that is due, and hides it from other calls for the time of a lease.
// It returns the zero Failure if there is none.
func (s Events) TakeFailure(ctx context.Context, lease time.Duration) (Failure, error) {
	for {
		due, err := collect(ctx, s, func(f *Failure) []any { return []any{&f.Event, &f.Job} },
			`SELECT id, job_id`+s.fromTopic(`{failed}`, ` AND due_us<={start}`)+` LIMIT 1`)
		if len(due) == 0 {
			return Failure{}, err
		}

		// Another node may take the same failure first. The loop then tries the next one.
		n, err := s.exec(ctx, `UPDATE nines_job_events SET due_us={now}+? WHERE id=? AND due_us<={now}`,
			lease.Microseconds(), due[0].Event)
		if n > 0 || err != nil {
			return due[0], err
		}
	}
}

// NextFailure returns the time at which the next failure is due, or Never.
func (s Events) NextFailure(ctx context.Context) (us int64, err error) {
	err = s.one(ctx, `SELECT COALESCE(min(due_us),{never}) FROM nines_job_events WHERE topic={failed}`, nil, &us)
	return us, err
}

// DropFailure records that a failure has been handled.
func (s Events) DropFailure(ctx context.Context, f Failure) error {
	return s.run(ctx, `DELETE FROM nines_job_events WHERE id=?`, f.Event)
}
