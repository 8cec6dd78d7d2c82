package store

import (
	"context"
	"database/sql"
)

// CountWindow counts by outcome the jobs that match f among the newest window IDs below f.Before.
// It returns the f.Before that continues the count, or 0 after the oldest job.
func (s *Store) CountWindow(ctx context.Context, f Filter, window int64) (counts map[string]int64, next int64, err error) {
	newest, err := s.ids(ctx, `SELECT id FROM {by_id} WHERE id<? ORDER BY id DESC LIMIT 1`, f.Before)
	if err != nil || len(newest) == 0 || newest[0] <= f.Batch { // a batch is older than its members
		return nil, 0, err
	}
	f.MinID = max(newest[0]-window+1, 0)
	where, args, err := s.where(f)
	if err != nil {
		return nil, 0, err
	}
	counts = map[string]int64{}
	err = s.each(ctx, `SELECT o, count(*) FROM (SELECT CASE WHEN state<>{running} THEN outcome WHEN `+cancelRequested+
		` THEN '`+OutCancelRequested+`' ELSE outcome END AS o FROM {by_id} WHERE id<=`+number(newest[0])+where+`) w GROUP BY o`,
		args, countInto(counts))
	return counts, f.MinID, err
}

func countInto(counts map[string]int64) func(*sql.Rows) error {
	return func(rows *sql.Rows) error {
		var outcome string
		var n int64
		err := rows.Scan(&outcome, &n)
		counts[outcome] += n
		return err
	}
}

// A Batch is the callback of a batch.
type Batch struct {
	ID, CreatedUS int64
	Kind, Outcome string
	Open          bool
}

// Batches returns up to limit batches whose IDs are below before, newest first.
func (s *Store) Batches(ctx context.Context, before int64, limit int) ([]Batch, error) {
	// job_id+0 keeps the database from walking the primary key through the edges of all members.
	ids, err := s.ids(ctx, `SELECT job_id FROM nines_job_edges WHERE after_id=0 AND job_id+0<`+number(before)+
		` ORDER BY job_id+0 DESC LIMIT `+number(limit))
	if err != nil || len(ids) == 0 {
		return nil, err
	}
	return collect(ctx, s, func(b *Batch) []any { return []any{&b.ID, &b.CreatedUS, &b.Kind, &b.Outcome, &b.Open} },
		`SELECT id, created_us, kind, outcome, state={blocked} AND held={for_members}
		FROM {by_id} WHERE id IN (`+numbers(ids)+`) ORDER BY id DESC`)
}

// FirstMembers is like Members for the oldest limit members of a batch.
func (s *Store) FirstMembers(ctx context.Context, batch int64, limit int) (map[string]int64, error) {
	counts := map[string]int64{}
	return counts, s.each(ctx, `SELECT o, count(*) FROM (SELECT COALESCE((SELECT outcome FROM nines_jobs WHERE id=after_id),
		last_outcome, 'missing') AS o FROM nines_job_edges WHERE job_id=? AND after_id>0
		ORDER BY after_id LIMIT `+s.limit(limit)+`) m GROUP BY o`, []any{batch}, countInto(counts))
}
