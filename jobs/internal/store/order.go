package store

import (
	"context"
	"slices"

	"github.com/nines-go/nines/internal/dialect"
)

// The values of the column order_turn, named {has_turn} and {in_line} in statements. At most one
// unfinished job of an order key has the turn, and the others are Blocked. The job with the turn is
// an ordinary job to every release. The column becomes NULL some time after a job has finished.
const (
	hasTurn = 1
	inLine  = 2
)

// unblocked is the SET clause for a Blocked job that can proceed.
const unblocked = `held=` + timeHold + `,
	state=CASE WHEN limit_key IS NULL AND run_us<={start} THEN {ready} ELSE {scheduled} END,
	run_us=CASE WHEN run_us<{start} THEN {start} ELSE run_us END`

// AdmitOrdered passes on the turn of each key that is free. It returns how many jobs it changed,
// not counting those that had the turn.
func (s *Store) AdmitOrdered(ctx context.Context, keys []string) (total int, err error) {
	for chunk := range slices.Chunk(distinct(keys), keysPerTx) {
		err := s.locked(ctx, "order", func(tx *Store) error {
			var step orderStep
			for _, key := range chunk {
				if err := step.add(ctx, tx, key, 3); err != nil {
					return err
				}
			}
			cleared, err := tx.updateFree(ctx, step.finished, `order_turn=NULL`, ` AND state+0={done}`)
			if err != nil {
				return err
			}
			n, err := tx.updateFree(ctx, step.next, `order_turn={has_turn}, `+unblocked,
				` AND state={blocked} AND held={for_order}`)
			total += n + min(step.dropped, cleared)
			return err
		})
		if err != nil {
			return total, err
		}
	}
	return total, nil
}

// orderStep collects the changes of AdmitOrdered.
type orderStep struct {
	finished, next []int64
	dropped        int // jobs that were cancelled in line
}

func (o *orderStep) add(ctx context.Context, tx *Store, key string, page int) error {
	type job struct {
		id    int64
		state State
		turn  int
	}
	id := `id`
	if tx.d == dialect.Postgres {
		id = `id+0` // as in the index; otherwise the planner may scan the primary key
	}
	jobs, err := collect(ctx, tx, func(j *job) []any { return []any{&j.id, &j.state, &j.turn} },
		`SELECT id, state, order_turn FROM `+tx.using("order")+`
		WHERE order_turn IN ({has_turn},{in_line}) AND order_key=?
		ORDER BY order_turn, order_key, `+id+` LIMIT `+tx.limit(page), key)
	if len(jobs) == page && page < batchSize && !slices.ContainsFunc(jobs, func(j job) bool { return j.state != Done }) {
		return o.add(ctx, tx, key, batchSize)
	}
	for _, j := range jobs {
		if j.state != Done {
			if j.turn == inLine {
				o.next = append(o.next, j.id)
			}
			break
		}
		o.finished = append(o.finished, j.id)
		o.dropped += flag(j.turn == inLine)
	}
	return err
}

// SweepOrdered calls AdmitOrdered for the free keys of the next page. It skips the rest of the
// page's last key, so its cost does not grow with the backlog of a key.
func (s *Store) SweepOrdered(ctx context.Context, at *Cursor) (int, error) {
	type group struct {
		key        string
		jobs, busy int
	}
	groups, err := collect(ctx, s, func(g *group) []any { return []any{&g.key, &g.jobs, &g.busy} },
		`SELECT k, n, (SELECT count(*) FROM `+s.using("order")+`
			WHERE order_turn={has_turn} AND order_key=g.k AND state+0<{done})
		FROM (SELECT k, count(*) AS n FROM (SELECT order_key AS k FROM `+s.using("order")+`
			WHERE order_turn={in_line} AND order_key>? ORDER BY order_key LIMIT {batch}) page GROUP BY k) g
		ORDER BY k`, at.key)
	if err != nil {
		return 0, err
	}
	var keys []string
	*at = Cursor{}
	read := 0
	for _, g := range groups {
		if read += g.jobs; read == batchSize {
			at.key = g.key
		}
		if g.busy == 0 {
			keys = append(keys, g.key)
		}
	}
	return s.AdmitOrdered(ctx, keys)
}
