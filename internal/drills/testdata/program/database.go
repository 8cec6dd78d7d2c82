package main

import (
	"context"
	"database/sql"
	"fmt"
	"time"
)

// migrate creates the application's tables. Every effect is a row of the ledger, which the drills
// read at the end. Only the requests of the command "flood" use orders, and products is only read.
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
		"products (id " + id + ")",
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
	defer p.borrow()()

	begin := p.db.BeginTx
	if p.MayHang {
		// database/sql rolls back in the background when ctx ends. Close waits for that, so a connection
		// that is lost there still counts as the application's.
		conn, err := p.db.Conn(ctx)
		if err != nil {
			return err
		}
		defer conn.Close()
		begin = conn.BeginTx
	}

	tx, err := begin(ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback()
	return fn(tx)
}

// pauseInTx keeps a transaction open for d, except on SQLite, where it would stop all other writers.
func (p *program) pauseInTx(ctx context.Context, d time.Duration) {
	if p.Driver != "sqlite" {
		sleep(ctx, d)
	}
}

// sleepOnServer runs a statement that takes d. It does nothing on SQLite, which has no server.
func (p *program) sleepOnServer(ctx context.Context, d time.Duration) error {
	query := "SELECT 0 FROM pg_sleep(%f)"
	switch p.Driver {
	case "sqlite":
		return nil
	case "mysql":
		query = "SELECT SLEEP(%f)"
	}
	var interrupted bool
	err := p.db.QueryRowContext(ctx, fmt.Sprintf(query, d.Seconds())).Scan(&interrupted)
	if interrupted {
		return fmt.Errorf("a statement of %v was interrupted", d)
	}
	return err
}
