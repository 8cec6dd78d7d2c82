package store

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// A job with dependencies is inserted as Blocked and ForLinks, with their IDs in after_ids, so that
// enqueueing takes one write and locks no other job. SweepDependent then gives it a row in
// nines_job_waits for each dependency, and deletes the row when the dependency has ended.

const (
	dependLock   = "dependencies"
	fromUnlinked = ` FROM nines_jobs WHERE {blocked_by}={for_links} ORDER BY {waits_us}`
)

// ParseIDs reads the column after_ids.
func ParseIDs(list string) (ids []int64) {
	for field := range strings.SplitSeq(list, ",") {
		if id, err := strconv.ParseInt(field, 10, 64); err == nil {
			ids = append(ids, id)
		}
	}
	return ids
}

// checkDependencies returns ErrNotFound for a dependency that does not exist. It skips the
// application's transaction, whose snapshot may hide a job that does.
func (s *Store) checkDependencies(ctx context.Context, after []int64) error {
	if _, ok := s.on.(callerTx); ok || len(after) == 0 {
		return nil
	}
	found, err := s.ids(ctx, `SELECT id FROM nines_jobs WHERE id IN (`+numbers(after)+`)`)
	for _, id := range after {
		if err == nil && !slices.Contains(found, id) {
			err = fmt.Errorf("EnqueueOptions.After has job %d: %w", id, ErrNotFound)
		}
	}
	return err
}

// link writes the rows of nines_job_waits for a batch of new jobs, and returns the number of jobs.
func (s *Store) link(ctx context.Context) (n int, err error) {
	if ids, err := s.ids(ctx, `SELECT id`+fromUnlinked+` LIMIT 1`); err != nil || len(ids) == 0 {
		return 0, err
	}
	type job struct {
		id    int64
		after string
	}
	err = s.locked(ctx, dependLock, func(tx *Store) error {
		jobs, err := collect(ctx, tx, func(j *job) []any { return []any{&j.id, &j.after} },
			`SELECT id, COALESCE(after_ids,'')`+fromUnlinked+` LIMIT {batch} {lock_to_update}`)
		if err != nil {
			return err
		}
		var ids []int64
		var links []string
		for _, j := range jobs {
			for _, after := range ParseIDs(j.after) {
				if after >= j.id { // it did not exist at the time; no job has a negative ID
					after = -after
				}
				links = append(links, fmt.Sprintf("(%d,%d)", j.id, after))
			}
			if ids = append(ids, j.id); len(links) >= 10*batchSize {
				break
			}
		}
		if len(links) > 0 {
			err := tx.run(ctx, `INSERT INTO nines_job_waits (job_id, after_id) VALUES `+strings.Join(links, ",")+
				s.ifMySQL(` ON DUPLICATE KEY UPDATE job_id=job_id`, ` ON CONFLICT DO NOTHING`))
			if err != nil {
				return err
			}
		}
		if n, err = tx.updateIDs(ctx, ids, `held={for_jobs}`, ` AND held={for_links}`); err != nil {
			return err
		}
		return tx.releaseDependents(ctx, ids)
	})
	return n, err
}

// SweepDependent handles the dependencies of the next page that have ended, and returns the number
// of changes.
func (s *Store) SweepDependent(ctx context.Context, at *Cursor) (linked int, err error) {
	from := at.id
	if from == 0 {
		if linked, err = s.link(ctx); err != nil {
			return 0, err
		}
		from = -Never
	}
	type group struct {
		id    int64
		links int
		state State
	}
	groups, err := collect(ctx, s, func(g *group) []any { return []any{&g.id, &g.links, &g.state} },
		`SELECT after_id, n, COALESCE((SELECT state FROM nines_jobs WHERE id=g.after_id),{done})
		FROM (SELECT after_id, count(*) AS n FROM (SELECT after_id FROM nines_job_waits
			WHERE after_id>? ORDER BY after_id LIMIT {batch}) page GROUP BY after_id) g
		ORDER BY after_id`, from)
	var ended []int64
	*at = Cursor{}
	read := 0
	for _, g := range groups {
		if read += g.links; read == batchSize {
			at.id = g.id
		}
		if g.state == Done {
			ended = append(ended, g.id)
		}
	}
	if len(ended) == 0 {
		return linked, err
	}
	resolved, err := s.resolve(ctx, ended)
	return linked + resolved, err
}

// link is a row of nines_job_waits, with the outcome of the dependency.
type link struct {
	job, after int64
	outcome    string
}

// resolve handles a batch of the links to jobs that have ended, and returns its size. It leaves the
// links of jobs that another transaction has locked.
func (s *Store) resolve(ctx context.Context, ended []int64) (n int, err error) {
	err = s.locked(ctx, dependLock, func(tx *Store) error {
		for skip := []int64{0}; ; {
			links, err := collect(ctx, tx, func(l *link) []any { return []any{&l.job, &l.after, &l.outcome} },
				`SELECT job_id, after_id, COALESCE((SELECT outcome FROM nines_jobs WHERE id=after_id),'missing')
				FROM nines_job_waits WHERE after_id IN (`+numbers(ended)+`)
				AND job_id+0 NOT IN (`+numbers(skip)+`) LIMIT {batch}`)
			if err != nil {
				return err
			}
			var jobs, ending []int64
			for _, l := range links {
				if jobs = append(jobs, l.job); l.outcome != OutSucceeded && l.outcome != OutWarning {
					ending = append(ending, l.job)
				}
			}
			_, locked, err := tx.lockFree(ctx, distinct(jobs), ending)
			if err != nil {
				return err
			}
			if len(locked) == 0 {
				n = len(links)
				return tx.applyLinks(ctx, links)
			}
			skip = append(skip, locked...)
		}
	})
	return n, err
}

// applyLinks deletes links to jobs that have ended, and releases or cancels the jobs that waited.
func (s *Store) applyLinks(ctx context.Context, links []link) error {
	var met []int64
	var obsolete []string
	failed := map[string][]int64{} // by reason
	for _, l := range links {
		switch l.outcome {
		case OutPending, OutRunning, OutRetryable: // it has just been retried
		case OutSucceeded, OutWarning:
			met = append(met, l.job)
			obsolete = append(obsolete, fmt.Sprintf("job_id=%d AND after_id=%d", l.job, l.after))
		default:
			reason := fmt.Sprintf("dependency %d did not succeed: %s", max(l.after, -l.after), l.outcome)
			failed[reason] = append(failed[reason], l.job)
			obsolete = append(obsolete, fmt.Sprintf("job_id=%d", l.job))
		}
	}
	for reason, ids := range failed {
		_, err := s.updateIDs(ctx, ids, `state={done}, outcome='cancelled', done_us={now}, error=`+s.quote(reason), isLinked)
		if err != nil {
			return err
		}
	}
	for chunk := range slices.Chunk(obsolete, 50) {
		if err := s.run(ctx, `DELETE FROM nines_job_waits WHERE `+strings.Join(chunk, " OR ")); err != nil {
			return err
		}
	}
	return s.releaseDependents(ctx, met)
}

const isLinked = ` AND state={blocked} AND held={for_jobs}`

// releaseDependents lets those of the jobs proceed that have no links left. It clears after_ids, so
// that a later Retry does not need the dependencies, which may have been pruned by then.
func (s *Store) releaseDependents(ctx context.Context, ids []int64) error {
	const free = isLinked + ` AND (SELECT 1 FROM nines_job_waits WHERE job_id=id LIMIT 1) IS NULL`
	_, err := s.updateIDs(ctx, ids, `after_ids=NULL, `+unblocked, free+` AND order_key IS NULL`)
	if err == nil {
		_, err = s.updateIDs(ctx, ids, `after_ids=NULL, held={for_order}`, free)
	}
	return err
}
