package store

import (
	"context"
	"database/sql"
	"time"
)

// One call of Prune deletes up to pruneBatch jobs, and passes over about prunePage others.
const pruneBatch, prunePage = 1000, 5000

// A Retention says how long some of the finished jobs are kept.
type Retention struct {
	keep time.Duration
	and  string // selects the jobs by outcome
	// spared excludes the jobs that other nodes keep longer; see Spare.
	spared string

	// No such job ended before fromUS. Without it, each call of Prune would read all jobs that are
	// kept longer. It lasts for an hour, because Prune passes over jobs that it cannot delete yet.
	fromUS, resetUS int64
}

// Retentions returns one for each outcome in byOutcome, and one for the others.
func Retentions(keep time.Duration, byOutcome map[string]time.Duration) []Retention {
	all := []Retention{{keep: keep}}
	for outcome, keep := range byOutcome {
		all[0].and += ` AND outcome<>'` + outcome + `'`
		all = append(all, Retention{keep: keep, and: ` AND outcome='` + outcome + `'`})
	}
	return all
}

// withoutMembers excludes a batch that has a member left, which can have a longer retention. Only
// the edges of a batch lead to newer jobs.
const withoutMembers = ` AND (SELECT 1 FROM nines_job_edges e WHERE e.job_id=nines_jobs.id AND e.after_id>nines_jobs.id
	AND (SELECT 1 FROM nines_jobs m WHERE m.id=e.after_id)=1 LIMIT 1) IS NULL`

// Prune deletes a batch of the jobs whose retention is over, and reports whether there may be more.
// It keeps a job whose dependents have not seen its outcome.
func (s Control) Prune(ctx context.Context, r *Retention) (more bool, err error) {
	now, err := s.Now(ctx)
	if err != nil {
		return false, err
	}

	selected := r.and + r.spared
	if selected == "" || now < r.resetUS || now > r.resetUS+time.Hour.Microseconds() {
		r.fromUS = 0
		r.resetUS = now
	}

	var ids []int64
	and := selected
	cutoff := now - r.keep.Microseconds()

	// A retention of some jobs has to pass over those that are kept longer, so the cutoff moves
	// back to the end of one page.
	if selected != "" {
		and += withoutMembers
		end, err := s.ids(ctx, `SELECT {order_done} FROM `+s.using("done")+` WHERE {done_us}<`+number(cutoff)+`
		AND {order_done}>=`+number(r.fromUS)+` ORDER BY {order_done} LIMIT 1 OFFSET `+s.limit(prunePage))
		if err != nil {
			return false, err
		}
		more = len(end) > 0
		if more {
			cutoff = end[0] + 1
		}
	}

	oldest := cutoff
	err = s.each(ctx, `SELECT id, done_us FROM `+s.using("done")+` WHERE {done_us}<`+number(cutoff)+`
		AND {order_done}>=`+number(r.fromUS)+and+` ORDER BY {order_done} LIMIT `+s.limit(pruneBatch), nil,
		func(rows *sql.Rows) error {
			var id, doneUS int64
			err := rows.Scan(&id, &doneUS)
			ids = append(ids, id)
			oldest = min(oldest, doneUS)
			return err
		})
	if err != nil {
		return false, err
	}

	r.fromUS = oldest
	more = more && len(ids) < pruneBatch
	if more {
		r.fromUS = cutoff // a job that cannot be deleted yet must not hold up the later pages
	}
	if len(ids) == 0 {
		return more, nil
	}

	if err := s.Dependencies().linkAll(ctx); err != nil {
		return false, err
	}

	err = s.inTxUntilNoDeadlock(ctx, func(tx *Store) error {
		locked, err := tx.ids(ctx, `SELECT id FROM {by_id} WHERE id IN (`+numbers(ids)+`)
			AND state+0={done} AND done_us<`+number(cutoff)+selected+`
			AND (SELECT 1 FROM nines_job_waits WHERE after_id=id LIMIT 1) IS NULL {lock}`)
		if err != nil || len(locked) == 0 {
			return err
		}
		more = more || len(ids) == pruneBatch
		return tx.Control().deleteJobs(ctx, locked)
	})
	return more, err
}

// deleteJobs deletes locked jobs. The edges that lead to them keep their outcomes. The edges from
// a batch to its members, of which there can be millions, are left to PruneMembers.
func (s Control) deleteJobs(ctx context.Context, ids []int64) error {
	list := `(` + numbers(ids) + `)`
	// Earlier releases write only links. Inserting an edge that exists would race with the deletion
	// of its job, and could leave it behind.
	links, err := collect(ctx, s, (*edge).fields, `SELECT job_id, after_id FROM nines_job_waits w WHERE after_id IN `+list+`
		AND (SELECT 1 FROM nines_job_edges e WHERE e.job_id=w.job_id AND e.after_id=w.after_id) IS NULL`)
	if err == nil {
		err = s.Dependencies().insertEdges(ctx, `nines_job_edges`, links)
	}

	var batches []int64
	if err == nil {
		batches, err = s.Batches().batchesAmong(ctx, ids)
	}

	for _, query := range []string{
		`UPDATE nines_job_edges` + s.ifMySQL(` FORCE INDEX (nines_job_edges_after)`, ``) + `
			SET last_outcome=(SELECT CASE WHEN state={done} THEN outcome ELSE 'missing' END FROM nines_jobs WHERE id=after_id)
			WHERE after_id IN ` + list,
		s.deleteFrom(`nines_job_edges`, `PRIMARY`) + `job_id IN ` + list + ` AND after_id<=0`,
		s.deleteFrom(`nines_job_edges`, `PRIMARY`) + `job_id IN (` + numbers(append(without(ids, batches), 0)) + `)`,
		s.deleteFrom(`nines_job_waits`, `PRIMARY`) + `job_id IN ` + list,
		s.deleteFrom(`nines_jobs`, `PRIMARY`) + `id IN ` + list,
	} {
		if err == nil {
			err = s.run(ctx, query)
		}
	}

	if err == nil {
		err = s.Events().dropEventsOf(ctx, ids)
	}
	if err != nil {
		return err
	}
	return s.Events().insertEvents(ctx, `{deleted}`, batches)
}
