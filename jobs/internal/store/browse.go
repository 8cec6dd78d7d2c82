package store

import (
	"context"
	"database/sql"
)

// CountWindow counts by outcome the jobs that match f among the newest window IDs below f.Before.
// It returns the f.Before that continues the count, or 0 after the oldest job.
func (s Reports) CountWindow(ctx context.Context, f Filter, window int64) (counts map[string]int64, next int64, err error) {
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
