package store

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// A job with dependencies is inserted as Blocked and ForLinks, with their IDs in after_ids, so that
// enqueueing takes one write and locks no other job. Link then writes two rows for each dependency:
//
//   - A link, in nines_job_waits, lasts until the dependency has ended. It is changed only under the
//     lock on the waiting job's row.
//   - An edge, in nines_job_edges, lasts as long as the job. It lets Retry check the dependency
//     again, and takes over the dependency's outcome when that job is deleted.

const fromUnlinked = ` FROM nines_jobs WHERE {blocked_by}={for_links} ORDER BY {waits_us}`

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
func (s Dependencies) checkDependencies(ctx context.Context, after []int64) error {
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

// edge says that job waits for after.
type edge struct{ job, after int64 }

func (e *edge) fields() []any { return []any{&e.job, &e.after} }

// insertEdges inserts the missing rows of nines_job_waits or nines_job_edges.
func (s Dependencies) insertEdges(ctx context.Context, table string, edges []edge) error {
	for chunk := range slices.Chunk(edges, 10*batchSize) {
		rows := make([]string, len(chunk))
		for i, e := range chunk {
			rows[i] = `(` + number(e.job) + `,` + number(e.after) + `)`
		}
		err := s.run(ctx, `INSERT INTO `+table+` (job_id, after_id) VALUES `+strings.Join(rows, ",")+
			s.ifMySQL(` ON DUPLICATE KEY UPDATE job_id=job_id`, ` ON CONFLICT DO NOTHING`))
		if err != nil {
			return err
		}
	}
	return nil
}

// dependent is a job and its columns after_ids and order_key.
type dependent struct {
	id           int64
	after, order string
}

func (j *dependent) fields() []any { return []any{&j.id, &j.after, &j.order} }

func (j dependent) edges() (edges []edge) {
	for _, after := range ParseIDs(j.after) {
		if after >= j.id { // the dependency did not exist at the enqueue; no job has a negative ID
			after = -after
		}
		edges = append(edges, edge{j.id, after})
	}
	return edges
}

// Link takes a batch of the jobs that are held ForLinks to their dependencies and order keys, and
// returns the number of changes.
func (s Dependencies) Link(ctx context.Context) (n int, err error) {
	// On MySQL, a locking scan would also lock index entries of jobs that other nodes are releasing.
	unlinked, err := s.ids(ctx, `SELECT id`+fromUnlinked+` LIMIT {batch}`)
	if len(unlinked) == 0 {
		return 0, err
	}

	where, args := s.hasID(unlinked)
	var c Changes
	err = s.inTxUntilNoDeadlock(ctx, func(tx *Store) error {
		c = Changes{}
		jobs, err := collect(ctx, tx, (*dependent).fields, `SELECT id, COALESCE(after_ids,''), COALESCE(order_key,'')
			FROM {by_id} WHERE `+where+` AND held+0={for_links} {lock_to_update}`, args...)
		if err != nil {
			return err
		}

		var ids []int64
		var keys []string
		var edges []edge
		for _, j := range jobs {
			ids = append(ids, j.id)
			edges = append(edges, j.edges()...)
			if j.after == "" && j.order != "" {
				keys = append(keys, j.order)
			}
			if len(edges) >= 10*batchSize {
				break
			}
		}

		for _, e := range edges {
			c.Ended = append(c.Ended, e.after)
		}
		for _, table := range []string{`nines_job_waits`, `nines_job_edges`} {
			if err := tx.Dependencies().insertEdges(ctx, table, edges); err != nil {
				return err
			}
		}
		// Jobs that have only an order key try for it before they are held for it, so that a job
		// whose key is free is written only once.
		if _, c.Orders, err = tx.Keys().admitOrdered(ctx, keys); err != nil {
			return err
		}

		n = len(ids)
		_, err = tx.updateIDs(ctx, ids, `held=CASE WHEN state={done} THEN {no_hold}
			WHEN after_ids IS NULL AND order_key IS NOT NULL THEN {for_order} ELSE {for_jobs} END`, ` AND held={for_links}`)
		if err == nil { // A job that 0.1.0 (d18ce92) has retried may have nothing to wait for.
			_, err = tx.updateIDs(ctx, ids, unblocked, isLinked+` AND after_ids IS NULL`)
		}
		return err
	})

	// A dependency may have ended before its link existed.
	if err == nil {
		_, _, err = s.Events().Settle(ctx, c)
	}
	return n, err
}

// linkAll links all jobs, so that the deletion of their dependencies finds their edges.
func (s Dependencies) linkAll(ctx context.Context) error {
	for {
		if n, err := s.Link(ctx); err != nil || n == 0 {
			return err
		}
	}
}

// link is a row of nines_job_waits, with the outcome of the job that it waits for.
type link struct {
	edge
	outcome string
}

func (l link) succeeded() bool { return l.outcome == OutSucceeded || l.outcome == OutWarning }

func (l link) ended() bool {
	return l.outcome != OutPending && l.outcome != OutRunning && l.outcome != OutRetryable
}

// linksTo returns a batch of the links to some jobs.
func (s Dependencies) linksTo(ctx context.Context, ids []int64, and string) ([]link, error) {
	if len(ids) == 0 {
		return nil, nil
	}
	return collect(ctx, s, func(l *link) []any { return append(l.fields(), &l.outcome) },
		`SELECT job_id, after_id, COALESCE((SELECT outcome FROM nines_jobs WHERE id=w.after_id),
			(SELECT last_outcome FROM nines_job_edges e WHERE e.job_id=w.job_id AND e.after_id=w.after_id), 'missing')
		FROM (SELECT job_id, after_id FROM nines_job_waits`+s.ifMySQL(` FORCE INDEX (nines_job_waits_after)`, ``)+`
			WHERE after_id IN (`+numbers(ids)+`)`+and+` ORDER BY after_id LIMIT {batch}) w`)
}

// linksToEnded returns a batch of the links to those of the jobs that have ended or do not exist,
// and those jobs.
func (s Dependencies) linksToEnded(ctx context.Context, ids []int64) (links []link, ended []int64, err error) {
	awaited, err := s.ids(ctx, `SELECT after_id FROM nines_job_waits WHERE after_id IN (`+numbers(ids)+`) ORDER BY after_id LIMIT 1`)
	if len(awaited) == 0 {
		return nil, nil, err
	}

	where, args := s.hasID(ids)
	unfinished, err := s.ids(ctx, `SELECT id FROM {by_id} WHERE `+where+` AND state+0<{done}`, args...)
	if err != nil {
		return nil, nil, err
	}

	ended = without(ids, unfinished)
	links, err = s.linksTo(ctx, ended, ``)
	return links, ended, err
}

// resolution is the result of handling a batch of links.
type resolution struct {
	links  int      // how many were removed
	orders []string // the order keys of the jobs that were released
	left   []int64  // ended jobs that still have links
}

// resolve handles a batch of the links to those of the jobs that have ended. It leaves the links of
// jobs that another transaction has locked.
func (s Dependencies) resolve(ctx context.Context, ids []int64) (r resolution, err error) {
	links, ended, err := s.linksToEnded(ctx, ids)
	if len(links) == 0 {
		return r, err
	}

	var jobs, ending, locked []int64
	for _, l := range links {
		jobs = append(jobs, l.job)
		if !l.succeeded() {
			ending = append(ending, l.job)
		}
	}
	jobs = distinct(jobs)

	locked, err = s.WithFree(ctx, jobs, ending, func(tx *Store, free []int64) (err error) {
		r, err = tx.Dependencies().applyLinks(ctx, ended, free)
		return err
	})
	if err != nil || len(locked) == len(jobs) {
		r = resolution{}
	}

	for _, l := range links {
		if slices.Contains(locked, l.job) {
			r.left = append(r.left, l.after)
		}
	}
	if len(links) == batchSize {
		r.left = ended
	}
	return r, err
}

// resolveWaiting is resolve for the jobs that are to be cancelled and have locked keys.
func (s Dependencies) resolveWaiting(ctx context.Context, keys *KeyWaiter, ids []int64) (n int, err error) {
	links, ended, err := s.linksToEnded(ctx, ids)
	if err != nil {
		return 0, err
	}

	links = slices.DeleteFunc(links, link.succeeded)
	err = keys.Each(s.Store, len(links), func(i int) error {
		var r resolution
		locked, err := s.WithFree(ctx, []int64{links[i].job}, nil, func(tx *Store, free []int64) (err error) {
			r, err = tx.Dependencies().applyLinks(ctx, ended, free)
			return err
		})
		if err != nil || len(locked) > 0 {
			return err
		}
		n += r.links
		return s.Events().Defer(ctx, Changes{Orders: r.orders})
	})
	return n, err
}

const isLinked = ` AND state*1={blocked} AND held={for_jobs}`

// waitsPerDelete keeps a DELETE short, because each row adds an OR to its condition.
const waitsPerDelete = 50

// applyLinks deletes the links from locked jobs to ended ones, and releases or cancels the former.
func (s Dependencies) applyLinks(ctx context.Context, ended, locked []int64) (r resolution, err error) {
	// Stored links may belong to a job that an earlier release has deleted without them.
	links, err := s.linksTo(ctx, ended, ` AND (job_id+0 IN (`+numbers(append([]int64{0}, locked...))+`)
		OR (SELECT 1 FROM nines_jobs WHERE id=job_id) IS NULL)`)
	if err != nil {
		return r, err
	}
	if len(links) == batchSize {
		r.left = ended
	}

	var met []int64
	var edges []edge
	var obsolete []string
	reasons := map[int64]string{} // of the jobs to cancel
	for _, l := range slices.DeleteFunc(links, func(l link) bool { return !l.ended() }) {
		if slices.Contains(locked, l.job) {
			edges = append(edges, l.edge)
		}
		obsolete = append(obsolete, fmt.Sprintf("job_id=%d AND after_id=%d", l.job, l.after))
		if l.succeeded() {
			met = append(met, l.job)
		} else {
			reason := fmt.Sprintf("dependency %d did not succeed: %s", max(l.after, -l.after), l.outcome)
			reasons[l.job] = s.quote(reason)
		}
	}

	for chunk := range slices.Chunk(obsolete, waitsPerDelete) {
		if err := s.run(ctx, s.deleteFrom(`nines_job_waits`, `PRIMARY`)+strings.Join(chunk, " OR ")); err != nil {
			return r, err
		}
	}
	if err := s.insertEdges(ctx, `nines_job_edges`, edges); err != nil { // earlier releases stored only links
		return r, err
	}

	if len(reasons) > 0 {
		cancelled, err := s.Control().cancelWaiting(ctx, idsIn(reasons), caseOf(`id`, reasons), isLinked)
		if err == nil {
			err = s.Events().announce(ctx, cancelled, ``)
		}
		if err == nil {
			err = s.Events().reportFailures(ctx, cancelled, ``)
		}
		if err != nil {
			return r, err
		}
	}

	if r.orders, err = s.releaseDependents(ctx, met); err != nil {
		return r, err
	}

	r.links = len(obsolete)
	return r, s.Batches().advanceBatches(ctx, edges)
}

// firstLink returns a subquery for one link of a job. The order keeps PostgreSQL from scanning the
// table when a few jobs have all of its rows.
func (s Dependencies) firstLink() string {
	return `SELECT 1 FROM nines_job_waits` +
		s.ifMySQL(` FORCE INDEX (PRIMARY) WHERE job_id=id`, ` WHERE job_id=id ORDER BY after_id`) + ` LIMIT 1`
}

// releaseDependents lets those of the jobs proceed that have no links left, and returns their order
// keys.
func (s Dependencies) releaseDependents(ctx context.Context, ids []int64) (orders []string, err error) {
	if len(ids) == 0 {
		return nil, nil
	}

	where, args := s.hasID(ids)
	jobs, err := collect(ctx, s, (*dependent).fields, `SELECT id, '', COALESCE(order_key,'') FROM {by_id} WHERE `+where+isLinked+`
		AND (`+s.firstLink()+`) IS NULL`, args...)

	var plain, ordered []int64
	for _, j := range jobs {
		if j.order == "" {
			plain = append(plain, j.id)
		} else {
			ordered = append(ordered, j.id)
			orders = append(orders, j.order)
		}
	}

	if err == nil {
		_, err = s.updateIDs(ctx, plain, `after_ids=NULL, `+unblocked, ``)
	}
	if err == nil {
		_, err = s.updateIDs(ctx, ordered, `after_ids=NULL, held={for_order}`, ``)
	}
	return orders, err
}

// restoreDependencies makes jobs that have just been retried wait again for the dependencies that
// they had passed. One that has been deleted counts only if it is known not to have succeeded.
func (s Dependencies) restoreDependencies(ctx context.Context, ids []int64) error {
	if len(ids) == 0 {
		return nil
	}

	edges, err := collect(ctx, s, (*edge).fields, `SELECT job_id, after_id FROM nines_job_edges
		WHERE job_id IN (`+numbers(ids)+`) AND (last_outcome NOT IN ('succeeded','warning')
			OR (SELECT 1 FROM nines_jobs WHERE id=after_id) IS NOT NULL)`)
	if err != nil {
		return err
	}

	after := map[int64][]int64{}
	for _, e := range edges {
		after[e.job] = append(after[e.job], e.after)
	}

	const bytesPerID = 21
	size := func(id *int64) int { return bytesPerID * len(after[*id]) }
	for chunk := range chunkBySize(idsIn(after), batchSize, size) {
		lists := map[int64]string{}
		for _, id := range chunk {
			lists[id] = s.quote(numbers(distinct(after[id])))
		}

		_, err := s.updateIDs(ctx, chunk, `state={blocked}, held={for_links}, after_ids=`+caseOf(`id`, lists),
			` AND after_ids IS NULL AND state+0<{running}`)
		if err != nil {
			return err
		}
	}
	return nil
}
