package store

import (
	"context"
	"slices"
)

// Schedule is a row of nines_job_schedules.
type Schedule struct {
	Name, Spec, Zone, Kind, Queue, Args, CatchUp, Overlap, LimitKey string

	Priority, MaxAttempts, LimitMax, CatchMax, JitterUS, DeadlineUS int64

	NextUS int64
	Paused bool
}

const selectSchedules = `SELECT name, spec, zone, kind, queue, args, catch_up, overlap,
	COALESCE(limit_key,''), limit_max, priority, max_attempts, catch_max, jitter_us, deadline_us,
	next_us, paused, {now} FROM nines_job_schedules`

func (c *Schedule) fields(now *int64) []any {
	return []any{&c.Name, &c.Spec, &c.Zone, &c.Kind, &c.Queue, &c.Args, &c.CatchUp, &c.Overlap,
		&c.LimitKey, &c.LimitMax, &c.Priority, &c.MaxAttempts, &c.CatchMax, &c.JitterUS, &c.DeadlineUS,
		&c.NextUS, &c.Paused, now}
}

func (s Schedules) scheduleValues(c *Schedule, more ...any) []any {
	return append([]any{c.Spec, c.Zone, c.Kind, c.Queue, c.Args, c.CatchUp, c.Overlap,
		orNull(s.storedKey(c.LimitKey)), c.LimitMax, c.Priority, c.MaxAttempts, c.CatchMax, c.JitterUS, c.DeadlineUS}, more...)
}

// Schedule returns a schedule and the current time, or ErrNotFound.
func (s Schedules) Schedule(ctx context.Context, name string) (c Schedule, now int64, err error) {
	err = s.one(ctx, selectSchedules+` WHERE name=?`, []any{name}, c.fields(&now)...)
	return c, now, notFound(err)
}

// Missing returns those of the names that no schedule has.
func (s Schedules) Missing(ctx context.Context, names []string) (missing []string, err error) {
	for chunk := range slices.Chunk(names, batchSize) {
		var args []any
		for _, name := range chunk {
			args = append(args, name)
		}
		found, err := collect(ctx, s, column[string],
			`SELECT name FROM nines_job_schedules WHERE name IN (`+marks(len(args))+`)`, args...)
		if err != nil {
			return nil, err
		}
		for _, name := range chunk {
			if !slices.Contains(found, name) {
				missing = append(missing, name)
			}
		}
	}
	return missing, nil
}

// InsertSchedule inserts a schedule that is first due at next, unless its name exists.
func (s Schedules) InsertSchedule(ctx context.Context, c *Schedule, next int64) (bool, error) {
	n, err := s.execIdempotent(ctx, `INSERT INTO nines_job_schedules (spec, zone, kind, queue, args, catch_up,
		overlap, limit_key, limit_max, priority, max_attempts, catch_max, jitter_us, deadline_us,
		next_us, name, paused, last_us) VALUES (`+marks(16)+`,0,0) `+
		s.ifMySQL(`ON DUPLICATE KEY UPDATE name=VALUES(name)`, `ON CONFLICT (name) DO NOTHING`),
		s.scheduleValues(c, next, c.Name)...)
	return n == 1, err
}

// UpdateSchedule replaces a schedule if it is still due at oldNext.
func (s Schedules) UpdateSchedule(ctx context.Context, c *Schedule, oldNext, next int64) (bool, error) {
	n, err := s.execIdempotent(ctx, `UPDATE nines_job_schedules SET spec=?, zone=?, kind=?, queue=?, args=?,
		catch_up=?, overlap=?, limit_key=?, limit_max=?, priority=?, max_attempts=?, catch_max=?,
		jitter_us=?, deadline_us=?, next_us=? WHERE name=? AND next_us=?`, s.scheduleValues(c, next, c.Name, oldNext)...)
	return n == 1, err
}

// PauseSchedule pauses or resumes a schedule if it has not changed since c was read.
func (s Schedules) PauseSchedule(ctx context.Context, c *Schedule, on bool, next int64) (bool, error) {
	n, err := s.execIdempotent(ctx, `UPDATE nines_job_schedules SET paused=?, next_us=?
		WHERE name=? AND next_us=? AND paused=?`, flag(on), next, c.Name, c.NextUS, flag(c.Paused))
	return n == 1, err
}

// DeleteSchedule deletes a schedule, cancels its waiting jobs, and reports whether it found either.
func (s Schedules) DeleteSchedule(ctx context.Context, name string) (found bool, err error) {
	remove := func(tx *Store) error {
		n, err := tx.exec(ctx, `DELETE FROM nines_job_schedules WHERE name=?`, name)
		if err != nil {
			return err
		}
		ids, err := tx.ids(ctx, `SELECT id FROM nines_jobs WHERE {live_of}=? AND state<{done} AND state+0<{running}`, name)
		found = n > 0 || len(ids) > 0
		for chunk := range slices.Chunk(ids, batchSize) {
			if err == nil {
				chunk, err = tx.ids(ctx, `SELECT id FROM {by_id} WHERE id IN (`+numbers(chunk)+`) ORDER BY id {wait}`)
			}
			if err == nil {
				_, err = tx.Control().cancelWaiting(ctx, chunk, "its schedule was removed", ``)
			}
		}
		return err
	}
	err = s.acrossSwitchover(ctx, func() error { return s.inTxUntilNoDeadlock(ctx, remove) })
	return found, err
}

// RunNow inserts a job of a schedule, or returns ErrNotFound. The job has no due time, which could
// collide with a slot.
func (s Schedules) RunNow(ctx context.Context, name string) error {
	return s.Once(ctx, func(s *Store) error {
		n, err := s.exec(ctx, `INSERT INTO nines_jobs (`+blankColumns+`, kind, queue, priority,
			max_attempts, schedule, limit_key, limit_max, args, outcome, run_us, deadline_us, error, done_us,
			state, held)
			SELECT `+blankValues+`, kind, queue, priority, max_attempts, name, limit_key, limit_max, args,
			'pending', {now}, 0, '', 0,
			CASE WHEN limit_key IS NULL THEN {ready} ELSE {scheduled} END,
			{no_hold}
			FROM nines_job_schedules WHERE name=?`, name)
		if err == nil && n == 0 {
			return ErrNotFound
		}
		return err
	})
}
