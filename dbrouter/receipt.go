package dbrouter

import (
	"context"
	"crypto/rand"
	"embed"
	"io/fs"
	"sync"
	"time"

	"github.com/jmoiron/sqlx"

	"github.com/nines-go/nines/dbrouter/internal/question"
	"github.com/nines-go/nines/internal/dialect"
	"github.com/nines-go/nines/internal/migrate"
)

//go:embed migrations
var migrations embed.FS

// Migrations returns the schema of Config.ConfirmCommits as <dialect>/<NNNN>_<name>.sql.
// Open and Reconfigure apply the files if the table is missing. If another tool has applied
// them, the database user needs no DDL rights. See docs/migrations.md.
func Migrations() fs.FS { return migrate.Builtin(migrations) }

// receipt is a row that a transaction writes last: a server that has the number has the transaction. The servers' own numbers of transactions
// would not do: MariaDB tells them only after COMMIT, and a promoted PostgreSQL gives those that it never heard of to others.
type receipt struct {
	table  question.Receipts
	id     string
	number int64
	locked bool // a transaction whose end was not seen may hold the row
}

// receipts are those that no transaction uses now.
type receipts struct {
	mu    sync.Mutex
	free  []*receipt
	swept time.Time
}

const (
	sweepInterval = time.Hour
	minConfirm    = time.Second // that the question about a receipt has, whatever MasterWait says
)

// confirms reports whether transactions write receipts. A file has no connection to lose.
func (t *topology) confirms() bool { return t.cfg.ConfirmCommits && t.dialect != dialect.SQLite }

// createReceipts finds the table where it is wanted, and makes it where it is missing.
func (t *topology) createReceipts(ctx context.Context) error {
	if !t.confirms() {
		return nil
	}
	look := func() error {
		return t.master.db.GetContext(ctx, &t.receipts, question.FindReceipts(string(t.dialect)))
	}
	if look() == nil {
		return nil
	}
	if err := migrate.Apply(ctx, t.master.db, "dbrouter", Migrations()); err != nil {
		return err
	}
	return look()
}

// takeReceipt returns one with a new number. Rows are swept when others are added.
func (r *Router) takeReceipt(t *topology) *receipt {
	rs := &r.receipts
	rs.mu.Lock()
	defer rs.mu.Unlock()
	if n := len(rs.free); n > 0 {
		rc := rs.free[n-1]
		rs.free = rs.free[:n-1]
		rc.number++
		return rc
	}
	if time.Since(rs.swept) > sweepInterval {
		rs.swept = time.Now()
		r.spawn(func() { r.sweepReceipts(t) })
	}
	return &receipt{id: rand.Text(), number: 1}
}

// put keeps a receipt for another transaction, unless that might have to wait for its row.
func (rs *receipts) put(rc *receipt) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	if !rc.locked {
		rs.free = append(rs.free, rc)
	}
}

// confirm reports whether the master, once there is one, has the transaction of a receipt. Writing the row first waits for that transaction where it
// is still under way, and is refused by a server that is not the master: after "no" it cannot be committed there any more.
func (r *Router) confirm(ctx context.Context, t *topology, rc *receipt) (committed bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, max(t.cfg.MasterWait, minConfirm))
	defer cancel()
	var number int64
	err = r.repeat(ctx, transaction{harmless: true, fn: func(tx *sqlx.Tx) error {
		if _, err := tx.ExecContext(ctx, rc.table.Write(string(t.dialect), rc.id, 0)); err != nil {
			return err
		}
		return tx.GetContext(ctx, &number, rc.table.Read(rc.id))
	}})
	return number == rc.number, err
}

// sweepReceipts deletes rows that nobody has used for a week. It does so by key: MariaDB would lock every row that it looks at.
func (r *Router) sweepReceipts(t *topology) {
	ctx, cancel := context.WithTimeout(r.ctx, time.Minute)
	defer cancel()
	var ids []string
	err := t.master.db.SelectContext(ctx, &ids, t.receipts.Old())
	for i := 0; i < len(ids) && err == nil; i++ {
		_, err = t.master.db.ExecContext(ctx, t.dialect.Rebind(t.receipts.Delete()), ids[i])
	}
	if err != nil && r.ctx.Err() == nil && !t.master.retired.Load() {
		r.log(t).Warn("cannot delete old commit markers", "error", redactIn(err.Error(), t.master.dsn))
	}
}
