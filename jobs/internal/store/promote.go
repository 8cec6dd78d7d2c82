package store

import (
	"context"
	"fmt"

	"github.com/nines-go/nines/internal/dialect"
)

// Promote makes up to 500 due jobs ready.
func (s *Store) Promote(ctx context.Context) ([]int64, error) {
	return s.take(ctx, `state=CASE WHEN limit_key IS NULL THEN {ready} ELSE {scheduled} END, held=CASE WHEN limit_key IS NULL THEN {no_hold} ELSE {for_limit} END`,
		`{waits} AND {waits_us}<={now} AND held<{for_limit} AND (held={no_hold} OR NOT EXISTS (SELECT 1 FROM nines_jobs p WHERE p.{live_of}=j.schedule AND p.state<{done} AND p.id<j.id))`,
		`{waits_us}`, 500)
}

// NextDue returns the earliest time of a scheduled job, with or without held jobs.
func (s *Store) NextDue(ctx context.Context, held bool) (due, now int64, err error) {
	query := `SELECT COALESCE(min({waits_us}),{never}), {now} FROM nines_jobs WHERE {waits}`
	if !held {
		query += ` AND held={no_hold}`
	}
	err = s.one(ctx, query, nil, &due, &now)
	return due, now, err
}

// NextEvent returns the earliest time of a slot or scheduled job, or 0.
func (s *Store) NextEvent(ctx context.Context) (next int64, err error) {
	err = s.one(ctx, `SELECT COALESCE(min(due),0) FROM (SELECT min(next_us) AS due FROM nines_job_schedules WHERE paused=0 UNION ALL SELECT min({waits_us}) FROM nines_jobs WHERE {waits} AND held={no_hold}) d`, nil, &next)
	return next, err
}

// take updates up to limit matching rows that are not locked, and returns their IDs.
func (s *Store) take(ctx context.Context, set, where, order string, limit int, args ...any) ([]int64, error) {
	pick := fmt.Sprintf(`SELECT id FROM nines_jobs j WHERE %s ORDER BY %s LIMIT %d`, where, order, limit)
	switch s.d {
	case dialect.Postgres:
		return s.ids(ctx, `WITH c AS MATERIALIZED (`+pick+` FOR UPDATE OF j SKIP LOCKED) UPDATE nines_jobs u SET `+set+` FROM c WHERE u.id=c.id RETURNING u.id`, args...)
	case dialect.SQLite:
		return s.ids(ctx, `UPDATE nines_jobs AS u SET `+set+` WHERE id IN (`+pick+`) RETURNING id`, args...)
	}
	var out []int64
	err := s.InTx(ctx, func(tx *Store) error {
		var err error
		if out, err = tx.ids(ctx, pick+` FOR UPDATE SKIP LOCKED`, args...); err != nil || len(out) == 0 {
			return err
		}
		_, err = tx.exec(ctx, `UPDATE nines_jobs u SET `+set+` WHERE id IN (`+numbers(out)+`)`)
		return err
	})
	return out, err
}
