package main

import (
	"context"
	"database/sql"
	"strings"
	"sync"
	"time"

	"github.com/jmoiron/sqlx"
)

// bareMySQLWork is oursWork without a Runner. It claims jobs 100 at a time, and completes them on
// another connection, in the same table with all of its indexes.
func bareMySQLWork(db *sqlx.DB, n int) (perSecond float64) {
	const table = `nines_jobs FORCE INDEX (PRIMARY)`
	oursFill(oursRunner(db, nil, nil), n)
	began := time.Now()

	claimed := make(chan string, 10)
	var completer sync.WaitGroup
	completer.Go(func() {
		for ids := range claimed {
			db.MustExec(`UPDATE ` + table + ` SET state=3, outcome='succeeded', done_us=UNIX_TIMESTAMP()*1000000 WHERE id IN (` + ids + `)`)
		}
	})

	for left := n; left > 0; {
		var batch []string
		tx := db.MustBeginTx(context.Background(), &sql.TxOptions{Isolation: sql.LevelReadCommitted})
		got(0, tx.Select(&batch, `SELECT id FROM nines_jobs FORCE INDEX (nines_jobs_claim) WHERE lane='default'
			ORDER BY priority, run_us, id LIMIT 100 FOR UPDATE SKIP LOCKED`))
		ids := strings.Join(batch, ",")
		tx.MustExec(`UPDATE ` + table + ` SET state=2, outcome='running', attempt=attempt+1, owner='bare' WHERE id IN (` + ids + `)`)
		got(0, tx.Commit())

		claimed <- ids
		left -= len(batch)
	}

	close(claimed)
	completer.Wait()
	return float64(n) / time.Since(began).Seconds()
}
