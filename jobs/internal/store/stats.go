package store

import (
	"context"
	"time"
)

// Count is the number of live jobs with one state, outcome, kind and queue.
type Count struct {
	State                State
	Outcome, Kind, Queue string
	Jobs                 int64
	OldestUS             int64 // how long the oldest has been due
}

func (c *Count) fields() []any {
	return []any{&c.State, &c.Outcome, &c.Kind, &c.Queue, &c.Jobs, &c.OldestUS}
}

// Counts counts up to limit live jobs of each state. It reads no finished jobs.
func (s *Store) Counts(ctx context.Context, limit int) (all []Count, err error) {
	for _, where := range []string{`{waits}`, `{available}`, `{runs}`} {
		counts, err := collect(ctx, s, (*Count).fields, `SELECT state, outcome, kind, queue, count(*), {now}-min(run_us)
			FROM (SELECT state, outcome, kind, queue, run_us FROM nines_jobs WHERE `+where+` LIMIT `+number(limit)+`) l
			GROUP BY state, outcome, kind, queue`)
		if err != nil {
			return nil, err
		}
		all = append(all, counts...)
	}
	return all, nil
}

// ScheduleStatus describes a schedule and its last slot.
type ScheduleStatus struct {
	Name, Spec, Zone, Kind, Queue, LastOutcome string

	Paused         bool
	NextUS, LastUS int64
}

// ScheduleStatuses returns all schedules, sorted by name.
func (s *Store) ScheduleStatuses(ctx context.Context) ([]ScheduleStatus, error) {
	return collect(ctx, s, func(c *ScheduleStatus) []any {
		return []any{&c.Name, &c.Spec, &c.Zone, &c.Kind, &c.Queue, &c.Paused, &c.NextUS, &c.LastUS, &c.LastOutcome}
	}, `SELECT s.name, s.spec, s.zone, s.kind, s.queue, s.paused, s.next_us, s.last_us,
		COALESCE((SELECT outcome FROM nines_jobs j WHERE j.schedule=s.name AND j.due_us=s.last_us),'')
		FROM nines_job_schedules s ORDER BY s.name`)
}

// Scheduling counts the nodes that schedule, and the schedules that are more than grace overdue.
func (s *Store) Scheduling(ctx context.Context, grace time.Duration) (schedulers, late int, err error) {
	err = s.one(ctx, `SELECT (SELECT count(*) FROM nines_job_nodes WHERE scheduling=1),
		(SELECT count(*) FROM nines_job_schedules WHERE paused=0 AND next_us<{now}-`+number(grace.Microseconds())+`)`,
		nil, &schedulers, &late)
	return schedulers, late, err
}
