package store

import (
	"context"
	"fmt"

	"github.com/nines-go/nines/internal/dialect"
)

// A job is stranded if it is Blocked, but no link or key leads to it. Nodes of 0.1.0 (f99779b)
// remove links without locking their job. If another node removes the job's other links at that
// moment, the job can be left ForJobs without a link, or ForOrder without an order key.

// isStranded returns a condition on a job that uses no index of nines_jobs.
func (s Dependencies) isStranded() string {
	return `state*1={blocked} AND (held+0={for_order} AND order_key IS NULL
		OR held+0={for_jobs} AND (` + s.firstLink() + `) IS NULL)`
}

// fromStrandable reads the jobs that are held ForJobs or ForOrder in index order, starting at a
// cursor. Within a hold, that is by ID on MySQL and by time elsewhere.
func (s Sweeps) fromStrandable(at Cursor) string {
	from := ` FROM ` + s.using("held") + ` WHERE `
	order := ` ORDER BY held, ` + s.ifMySQL(`waits_us, id`, `run_us`)

	switch {
	case at == Cursor{}:
		return from + `{blocked_by} BETWEEN {for_jobs} AND {for_order}` + order
	case s.d == dialect.MySQL:
		return from + fmt.Sprintf(`held<={for_order}
			AND (held>%[1]d OR held=%[1]d AND waits_us IS NULL AND id>=%[2]d)`, at.Hold, at.N) + order
	}
	return from + fmt.Sprintf(`{blocked_by}<={for_order} AND (held, run_us)>=(%d,%d)`, at.Hold, at.N) + order
}

// findStranded returns the stranded jobs of the page at a cursor, and advances the cursor.
func (s Sweeps) findStranded(ctx context.Context, at *Cursor) (ids []int64, err error) {
	type job struct {
		id       int64
		place    Cursor
		stranded bool
	}
	query := `SELECT id, held, ` + s.ifMySQL(`id`, `run_us`) + `, ` + s.Dependencies().isStranded() +
		s.fromStrandable(*at) + ` LIMIT {batch}`
	if s.d == dialect.Postgres { // it would expect a tenth of the backlog, and might compile the plan
		query = `SELECT * FROM (` + query + `) page ORDER BY held, run_us LIMIT ` + number(batchSize)
	}
	page, err := collect(ctx, s, func(j *job) []any { return []any{&j.id, &j.place.Hold, &j.place.N, &j.stranded} }, query)
	if err != nil {
		return nil, err
	}

	*at = Cursor{}
	if len(page) == batchSize {
		*at = page[batchSize-1].place
		// The index cannot resume among jobs with one time. If they fill the page, the rest are left
		// until these have proceeded, so that no page has to read all of them.
		if *at == page[0].place {
			at.N++
		}
	}

	for _, j := range page {
		if j.stranded {
			ids = append(ids, j.id)
		}
	}
	return ids, nil
}

// sweepStranded is SweepPage for SweepStranded.
func (s Sweeps) sweepStranded(ctx context.Context, at *Cursor) (n int, err error) {
	ids, err := s.findStranded(ctx, at)
	if len(ids) == 0 {
		return 0, err
	}

	locked, err := s.WithFree(ctx, ids, nil, func(tx *Store, free []int64) (err error) {
		n, err = tx.Dependencies().relink(ctx, free)
		return err
	})
	if err != nil || len(locked) == len(ids) {
		return 0, err
	}
	return n, nil
}

// relink returns those of the locked jobs that are stranded to Link, and counts them. A missing
// link does not prove that its dependency succeeded, so all are checked again, as after a retry.
func (s Dependencies) relink(ctx context.Context, locked []int64) (int, error) {
	if len(locked) == 0 {
		return 0, nil
	}
	where, args := s.hasID(locked)
	jobs, err := collect(ctx, s, (*dependent).fields,
		`SELECT id, COALESCE(after_ids,''), '' FROM {by_id} WHERE `+where+` AND `+s.isStranded(), args...)
	if err != nil {
		return 0, err
	}

	var ids []int64
	var edges []edge
	for _, j := range jobs {
		ids = append(ids, j.id)
		edges = append(edges, j.edges()...)
	}
	if err := s.insertEdges(ctx, `nines_job_edges`, edges); err != nil { // 0.1.0 (f99779b) writes none.
		return 0, err
	}

	if _, err := s.updateIDs(ctx, ids, `held={for_links}, after_ids=NULL`, ``); err != nil {
		return 0, err
	}
	return len(ids), s.restoreDependencies(ctx, ids)
}
