package store

import (
	"context"
	"errors"
	"slices"

	"github.com/nines-go/nines/internal/dialect"
)

// sharesKeys reports whether a run of jobs with unique keys can share statements.
func (w *bulkWriter) sharesKeys(ctx context.Context, run []NewJob) (bool, error) {
	// A job with an order key must keep its place, which resolveKeys cannot promise.
	if j := &run[0]; j.WhileWaiting || j.UniquePeriod > 0 || j.OrderKey != "" {
		return false, nil
	}
	if w.d != dialect.MySQL {
		return w.d == dialect.Postgres, nil
	}
	// Many placeholders at once make a deadlock likelier, and only our own transaction can start over.
	// A key that is stored in another form needs a query of its own; see insertOne.
	_, foreign := w.on.(callerTx)
	if foreign || w.denied || slices.ContainsFunc(run, func(j NewJob) bool { return w.storedKey(j.UniqueKey) != j.UniqueKey }) {
		return false, nil
	}
	may, err := w.mayRewrite(ctx, `nines_jobs`, `unique_key`)
	w.denied = !may
	return may, err
}

// writeViaPlaceholders is insertViaPlaceholder for an INSERT of n rows, and takes the same locks.
// The jobs that repeat a key have no row in the statement.
func (w *bulkWriter) writeViaPlaceholders(ctx context.Context, query string, args []any, n int64, jobs []*NewJob) error {
	ids, err := w.insertSpaced(ctx, query, args, n)
	if err != nil {
		return err
	}
	// IGNORE leaves the placeholder of each row whose key is taken.
	these := ` WHERE id IN (` + numbers(ids) + `)`
	err = w.run(ctx, `UPDATE IGNORE {by_id} SET unique_key=SUBSTRING_INDEX(unique_key, _utf8mb4 X'00', 1)`+these)
	if err != nil {
		return err
	}
	refused, err := w.Store.ids(ctx, `SELECT id FROM {by_id}`+these+` AND INSTR(CAST(unique_key AS BINARY), X'00')>0`)
	if err != nil {
		return err
	}
	owners := map[[2]string]int64{}
	for _, j := range jobs {
		id, duplicate := owners[j.kindAndKey()]
		if !duplicate {
			id, ids = ids[0], ids[1:]
		}
		if !duplicate && slices.Contains(refused, id) {
			id, err = w.replacePlaceholder(ctx, *j, id)
			duplicate = errors.Is(err, ErrDuplicate)
			if err != nil && !duplicate {
				return err
			}
		}
		if j.UniqueKey != "" {
			owners[j.kindAndKey()] = id
		}
		w.duplicates[len(w.ids)] = duplicate
		w.ids = append(w.ids, id)
	}
	return nil
}
