package store

import (
	"context"
	"encoding/json"
	"errors"
)

// keyedRows has the jobs of one statement, some of which may have unique keys.
type keyedRows struct {
	jobs []*NewJob
	seen map[[2]string]bool
}

func (j *NewJob) kindAndKey() [2]string { return [2]string{j.Kind, j.UniqueKey} }

// add reports whether j needs a row in the statement, which it does not if it repeats a key.
func (r *keyedRows) add(j *NewJob) bool {
	r.jobs = append(r.jobs, j)
	if j.UniqueKey == "" {
		return true
	}

	if r.seen == nil {
		r.seen = map[[2]string]bool{}
	}
	repeats := r.seen[j.kindAndKey()]
	r.seen[j.kindAndKey()] = true
	return !repeats
}

// writeKeyed runs an INSERT on PostgreSQL that leaves out the jobs whose keys are taken.
func (w *bulkWriter) writeKeyed(ctx context.Context, query string, args []any, jobs []*NewJob) error {
	var list string
	var text []byte // the kinds and keys of the new rows, unless all jobs are new
	err := w.one(ctx, `WITH i AS (`+query+unlessKeyTaken+` RETURNING id, kind, unique_key)
		SELECT COALESCE(string_agg(CAST(id AS text), ',' ORDER BY id),''), CASE WHEN count(*)<? THEN
			(SELECT CAST(json_agg(ARRAY[kind, unique_key] ORDER BY id) AS text) FROM i) END FROM i`,
		append(args, len(jobs)), &list, &text)

	var keys [][2]string
	if err == nil && len(text) > 0 {
		err = json.Unmarshal(text, &keys)
	}

	ids := ParseIDs(list)
	if err != nil || len(ids) == len(jobs) {
		w.ids = append(w.ids, ids...)
		return err
	}

	// keys has the inserted jobs in order, so a job that is not the next of them was omitted.
	var omitted []*NewJob
	var places []int
	for _, j := range jobs {
		if len(keys) > 0 && keys[0] == j.kindAndKey() {
			w.ids = append(w.ids, ids[0])
			ids = ids[1:]
			keys = keys[1:]
		} else {
			omitted = append(omitted, j)
			places = append(places, len(w.ids))
			w.ids = append(w.ids, 0)
		}
	}
	return w.resolveKeys(ctx, omitted, places)
}

// resolveKeys finds the jobs that have the keys of the omitted ones, and puts them at these places
// of the result. If such a job has just ended, it inserts the omitted one after all.
func (w *bulkWriter) resolveKeys(ctx context.Context, omitted []*NewJob, places []int) error {
	var kinds, keys textArray
	for _, j := range omitted {
		kinds.add(j.Kind)
		keys.add(j.UniqueKey)
	}

	var list string
	err := w.one(ctx, `SELECT string_agg(CAST(COALESCE((SELECT id FROM nines_jobs
			WHERE kind=v.kind AND unique_key=v.key AND state<{done}),0) AS text), ',' ORDER BY n)
		FROM unnest(CAST(? AS text[]), CAST(? AS text[])) WITH ORDINALITY AS v(kind, key, n)`,
		[]any{kinds.end(), keys.end()}, &list)
	if err != nil {
		return err
	}

	for i, id := range ParseIDs(list) {
		err = ErrDuplicate
		if id == 0 {
			id, err = w.insertOne(ctx, *omitted[i])
		}
		if err != nil && !errors.Is(err, ErrDuplicate) {
			return err
		}
		w.ids[places[i]] = id
		w.duplicates[places[i]] = err != nil
	}
	return nil
}
