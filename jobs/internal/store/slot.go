package store

import (
	"context"
	"slices"
	"strings"
)

const scheduleIsDue = ` WHERE paused=0 AND next_us<={now}`

// NextSlot returns the earliest due time of any schedule, or 0, and the current time.
func (s Schedules) NextSlot(ctx context.Context) (due, now int64, err error) {
	err = s.one(ctx, `SELECT COALESCE(min(next_us),0), {now} FROM nines_job_schedules WHERE paused=0`,
		nil, &due, &now)
	return due, now, err
}

// DueSchedules returns the names of the schedules that are due, the most overdue first.
func (s Schedules) DueSchedules(ctx context.Context) ([]string, error) {
	return collect(ctx, s, column[string],
		`SELECT name FROM nines_job_schedules`+scheduleIsDue+` ORDER BY next_us, name`)
}

// EarliestWithSpec returns the unpaused schedule that is due first among those whose spec has the
// prefix, and the current time. It returns ErrNotFound if there is none.
func (s Schedules) EarliestWithSpec(ctx context.Context, prefix string) (name string, due, now int64, err error) {
	err = s.one(ctx, `SELECT name, next_us, {now} FROM nines_job_schedules WHERE paused=0 AND spec LIKE ?
		ORDER BY next_us LIMIT 1`, []any{prefix + "%"}, &name, &due, &now)
	return name, due, now, notFound(err)
}

// LockDueSchedules locks a page of the due schedules, or only the named one if name is not empty.
// The most overdue come first, so that all are equally late when the scheduler is behind. It skips
// locked rows, so it need not follow the order by name in which others lock them.
func (s Schedules) LockDueSchedules(ctx context.Context, name string, offset, limit int) (due []Schedule, now int64, err error) {
	query, args := selectSchedules+scheduleIsDue, []any(nil)
	if name != "" {
		query, args = query+` AND name=?`, []any{name}
	}
	due, err = collect(ctx, s, func(c *Schedule) []any { return c.fields(&now) },
		query+` ORDER BY next_us, name LIMIT `+number(limit)+` OFFSET `+number(offset)+` {lock}`, args...)
	return due, now, err
}

// CountLive returns the number of a schedule's jobs that have not finished.
func (s Schedules) CountLive(ctx context.Context, name string) (n int, err error) {
	err = s.one(ctx, `SELECT count(*) FROM nines_jobs WHERE {live_of}=? AND state<{done}`, []any{name}, &n)
	return n, err
}

// AdvanceSchedule moves a schedule's due time if it has not moved since c was read.
func (s Schedules) AdvanceSchedule(ctx context.Context, c *Schedule, next, last int64) (bool, error) {
	n, err := s.exec(ctx, `UPDATE nines_job_schedules SET next_us=?, last_us=? WHERE name=? AND next_us=?`,
		next, last, c.Name, c.NextUS)
	return n == 1, err
}

// Slot is one due time of a schedule.
type Slot struct {
	DueUS, RunUS, DeadlineUS int64

	Skipped string // why the slot does not run, if it does not
	Held    bool   // it waits for the schedule's older jobs
}

// InsertSlots inserts the jobs of slots in order, except those that exist.
func (s Schedules) InsertSlots(ctx context.Context, c *Schedule, slots []Slot) error {
	for chunk := range slices.Chunk(slots, 1+(1<<20)/(len(c.Args)+4096)) { // about 1 MiB or 250 rows
		var tuples []string
		var args []any
		for _, slot := range chunk {
			state, outcome, done, hold := `{scheduled}`, OutPending, `0`, NoHold
			switch {
			case slot.Skipped != "":
				state, outcome, done = `{done}`, OutSkipped, `{now}`
			case slot.Held:
				hold = ForSlot
			case c.LimitKey == "":
				state = strings.Replace(readyIfDue, `?`, number(slot.RunUS), 1)
			}
			tuples = append(tuples, `(`+marks(14)+`,`+state+`,`+done+`,`+blankValues+`)`)
			args = append(args, c.Kind, c.Queue, outcome, c.Priority, slot.RunUS, slot.DeadlineUS, c.MaxAttempts, c.Name,
				slot.DueUS, int(hold), orNull(c.LimitKey), c.LimitMax, c.Args, slot.Skipped)
		}
		err := s.run(ctx, `INSERT INTO nines_jobs (kind, queue, outcome, priority, run_us, deadline_us,
			max_attempts, schedule, due_us, held, limit_key, limit_max, args, error, state, done_us, `+
			blankColumns+`) VALUES `+strings.Join(tuples, ",")+s.ifMySQL(` ON DUPLICATE KEY UPDATE id=id`,
			` ON CONFLICT (schedule, due_us) WHERE schedule IS NOT NULL DO NOTHING`), args...)
		if err != nil {
			return err
		}
	}
	return nil
}

// ReplaceLive cancels the live jobs of a schedule and returns those that are running. It skips a
// waiting job whose row is locked, and the new slot waits for that job.
func (s Schedules) ReplaceLive(ctx context.Context, name string) (running []int64, err error) {
	ids, err := s.ids(ctx, `SELECT id FROM nines_jobs WHERE {live_of}=? AND state<{done} ORDER BY id`, name)
	if err != nil {
		return nil, err
	}
	free, locked, err := s.lockFree(ctx, ids, nil)
	if err == nil {
		running, err = s.Control().cancel(ctx, free, "replaced by a newer slot", ``)
	}
	if err == nil {
		locked, err = s.Control().cancelLater(ctx, locked)
	}
	return append(running, locked...), err
}
