package store

import "context"

// The progress of a running attempt is in nines_job_progress, because the worker's own transaction
// may have locked the job's row or may still have to write it. These expressions read it.
const (
	ofAttempt   = ` FROM nines_job_progress WHERE job_id=id AND job_attempt=attempt`
	livePercent = `COALESCE((SELECT percent` + ofAttempt + `), progress)`
	liveNote    = `COALESCE((SELECT remark` + ofAttempt + `), note)`

	shownProgress = `CASE WHEN state={running} THEN ` + livePercent + ` ELSE progress END,
		CASE WHEN state={running} THEN ` + liveNote + ` ELSE note END`
)

// Progress is how far an attempt is.
type Progress struct {
	Percent int
	Note    string
}

// SaveProgress stores an attempt's progress and reports whether the attempt is still running.
func (s Attempts) SaveProgress(ctx context.Context, a Attempt, p Progress) (running bool, err error) {
	err = s.one(ctx, `SELECT count(*) FROM {by_id}`+isAttempt, a.args(), &running)
	if err != nil || !running {
		return false, err
	}
	return true, s.run(ctx, `INSERT INTO nines_job_progress (job_id, job_attempt, percent, remark) VALUES (?,?,?,?) `+
		s.ifMySQL(`ON DUPLICATE KEY UPDATE`, `ON CONFLICT (job_id, job_attempt) DO UPDATE SET`)+
		` percent=?, remark=?`, a.ID, a.Number, p.Percent, p.Note, p.Percent, p.Note)
}

// KeepProgress writes an attempt's last progress to the job's row.
func (s Attempts) KeepProgress(ctx context.Context, a Attempt, p Progress) error {
	return s.run(ctx, `UPDATE {by_id} SET progress=CASE WHEN state={done} THEN progress ELSE ? END, note=?`+ofClaim,
		a.args(p.Percent, p.Note)...)
}

// PruneProgress deletes a batch of the progress rows of jobs that are not running, and reports
// whether there may be more.
func (s Attempts) PruneProgress(ctx context.Context) (more bool, err error) {
	n := 0
	const ended = `COALESCE((SELECT state FROM nines_jobs WHERE id=job_id AND attempt=job_attempt),{done})<>{running}`
	rows, err := collect(ctx, s, func(a *Attempt) []any { return []any{&a.ID, &a.Number} },
		`SELECT job_id, job_attempt FROM nines_job_progress WHERE `+ended+` LIMIT {batch}`)

	slice := NewTimeSlice(ctx)
	for attempt, group := range byNumber(rows) {
		if !slice.Next() {
			return n > 0, nil
		}

		deleted, err := s.deleteFree(ctx, `nines_job_progress`,
			`job_id`, `job_id IN (`+numbers(jobsOf(group))+`)`, ` AND job_attempt=`+number(attempt))
		n += deleted
		if err != nil {
			return false, err
		}
	}
	return n == batchSize, err
}
