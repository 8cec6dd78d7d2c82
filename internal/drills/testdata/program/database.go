package main

import (
	"context"
	"database/sql"
	"fmt"
	"time"

	_ "github.com/go-sql-driver/mysql"
	_ "github.com/lib/pq"
	_ "modernc.org/sqlite"

	"github.com/nines-go/nines/dbrouter"
	"github.com/nines-go/nines/ha"
)

const clusterName = "drills"

// pools has a function for each kind of pool, which sets the program's db and app.
var pools = map[string]func(*program, context.Context, *ha.Options){
	"":       (*program).openPlain,
	"router": (*program).openRouter,
}

func (p *program) openPlain(ctx context.Context, opts *ha.Options) {
	p.db = must(sql.Open(p.Driver, p.DSN))
	p.db.SetMaxOpenConns(p.MaxConns)
	p.db.SetMaxIdleConns(p.MaxConns)
	p.db.SetConnMaxLifetime(p.Lifetime)
	p.db.SetConnMaxIdleTime(p.IdleTime)
	p.app = must(ha.Open(ctx, p.db, clusterName, opts))
}

func (p *program) openRouter(ctx context.Context, opts *ha.Options) {
	cfg := dbrouter.Config{
		DriverName: p.Driver, DataSource: p.DSN, Pooler: p.Pooler,
		MaxOpenConns: p.MaxConns, ConnMaxLifetime: p.Lifetime,
	}
	if p.ReplicaDSN != "" {
		cfg.DataSourceReplicas = []string{p.ReplicaDSN}
	}
	router := must(dbrouter.Open(ctx, cfg))
	p.db, p.app = router.DB(), must(ha.Open(ctx, router, clusterName, opts))
}

// migrate creates the application's tables. Every effect is a row of the ledger, which the drills
// read at the end. Only the requests of the command "flood" use orders.
func (p *program) migrate(ctx context.Context) error {
	id := "bigserial PRIMARY KEY"
	switch p.Driver {
	case "mysql":
		id = "bigint AUTO_INCREMENT PRIMARY KEY"
	case "sqlite":
		id = "integer PRIMARY KEY"
	}
	for _, table := range []string{
		"ledger (id " + id + ", kind varchar(20), name varchar(80), term bigint)",
		"orders (id " + id + ")",
	} {
		if _, err := p.db.ExecContext(ctx, "CREATE TABLE IF NOT EXISTS "+table); err != nil {
			return err
		}
	}
	return nil
}

type execer interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
}

// insert adds a row to the ledger. Literals make the statement the same for every driver.
func insert(ctx context.Context, db execer, kind, name string, term uint64) error {
	const statement = "INSERT INTO ledger (kind, name, term) VALUES ('%s', '%s', %d)"
	_, err := db.ExecContext(ctx, fmt.Sprintf(statement, kind, name, term))
	return err
}

// inTx calls fn with a transaction, which is rolled back unless fn commits it.
func (p *program) inTx(ctx context.Context, fn func(*sql.Tx) error) error {
	tx, err := p.db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback()
	return fn(tx)
}

type querier interface {
	QueryRowContext(ctx context.Context, query string, args ...any) *sql.Row
}

// sleepOnServer runs a statement that takes d. It does nothing on SQLite, which has no server.
func (p *program) sleepOnServer(ctx context.Context, db querier, d time.Duration) error {
	query := "SELECT 0 FROM pg_sleep(%f)"
	switch p.Driver {
	case "sqlite":
		return nil
	case "mysql":
		query = "SELECT SLEEP(%f)"
	}
	var interrupted bool
	err := db.QueryRowContext(ctx, fmt.Sprintf(query, d.Seconds())).Scan(&interrupted)
	if interrupted {
		return fmt.Errorf("a statement of %v was interrupted", d)
	}
	return err
}
