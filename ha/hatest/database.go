package hatest

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"fmt"
	"net/url"
	"path/filepath"
	"slices"
	"testing"
)

// With pools of these sizes, several nodes fit PostgreSQL's default limit.
const (
	nodeConns       = 20 // of all pools of a node
	backgroundConns = 8
)

// temporarySQLite uses the test's driver, because two drivers of one name cannot be linked together.
func temporarySQLite(t testing.TB) (driverName, dataSource string) {
	t.Helper()
	// The drivers differ in how they take pragmas, and ignore each other's parameters.
	const parameters = "?_txlock=immediate&_busy_timeout=60000&_journal_mode=WAL&_synchronous=OFF" +
		"&_pragma=busy_timeout(60000)&_pragma=journal_mode(wal)&_pragma=synchronous(off)"
	file := url.URL{Path: filepath.ToSlash(filepath.Join(t.TempDir(), "hatest.db"))}

	for _, name := range []string{"sqlite", "sqlite3"} {
		if slices.Contains(sql.Drivers(), name) {
			return name, "file:" + file.EscapedPath() + parameters
		}
	}
	t.Fatal(`hatest: no SQLite driver is registered: import _ "modernc.org/sqlite", or set Options.DriverName and DataSource`)
	return "", ""
}

// openPool returns a pool whose connections fail once alive has ended. Closing a pool would not
// affect those in use, which could still commit, or renew and release leases.
func openPool(alive context.Context, driverName, dataSource string, size int) (*sql.DB, error) {
	plain, err := sql.Open(driverName, dataSource)
	if err != nil {
		return nil, err
	}
	defer plain.Close()

	pool := sql.OpenDB(connector{alive, plain.Driver(), dataSource})
	pool.SetMaxOpenConns(size)
	pool.SetMaxIdleConns(10)
	return pool, nil
}

type connector struct {
	alive      context.Context
	driver     driver.Driver
	dataSource string
}

func (c connector) Driver() driver.Driver { return c.driver }

func (c connector) Connect(context.Context) (driver.Conn, error) {
	conn, err := c.driver.Open(c.dataSource)
	if err != nil {
		return nil, err
	}

	if conn, ok := conn.(driverConn); ok {
		return &session{conn, c.alive}, nil
	}
	conn.Close()
	return nil, fmt.Errorf("the driver %T lacks the methods that take a context", c.driver)
}

type driverConn interface {
	driver.Conn
	driver.ConnBeginTx
	driver.ConnPrepareContext
}

// A session is a connection that fails once its process has ended.
type session struct {
	driverConn
	alive context.Context
}

func (s *session) Raw() driver.Conn { return s.driverConn }

func (s *session) IsValid() bool {
	v, ok := s.driverConn.(driver.Validator)
	return s.alive.Err() == nil && (!ok || v.IsValid())
}

func (s *session) ResetSession(ctx context.Context) error {
	if s.alive.Err() != nil {
		return driver.ErrBadConn
	}
	if r, ok := s.driverConn.(driver.SessionResetter); ok {
		return r.ResetSession(ctx)
	}
	return nil
}

func (s *session) CheckNamedValue(v *driver.NamedValue) error {
	if s.alive.Err() != nil {
		return driver.ErrBadConn // also reaches statements that were prepared earlier
	}
	if c, ok := s.driverConn.(driver.NamedValueChecker); ok {
		return c.CheckNamedValue(v)
	}
	return driver.ErrSkip
}

// ExecContext returns ErrSkip once the process has ended. database/sql then calls PrepareContext,
// which fails. QueryContext does the same.
func (s *session) ExecContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Result, error) {
	if e, ok := s.driverConn.(driver.ExecerContext); ok && s.alive.Err() == nil {
		return e.ExecContext(ctx, query, args)
	}
	return nil, driver.ErrSkip
}

func (s *session) QueryContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Rows, error) {
	if q, ok := s.driverConn.(driver.QueryerContext); ok && s.alive.Err() == nil {
		return q.QueryContext(ctx, query, args)
	}
	return nil, driver.ErrSkip
}

func (s *session) PrepareContext(ctx context.Context, query string) (driver.Stmt, error) {
	if s.alive.Err() != nil {
		return nil, driver.ErrBadConn
	}
	return s.driverConn.PrepareContext(ctx, query)
}

func (s *session) BeginTx(ctx context.Context, opts driver.TxOptions) (driver.Tx, error) {
	tx, err := s.driverConn.BeginTx(ctx, opts)
	return transaction{tx, s.alive}, err
}

type transaction struct {
	driver.Tx
	alive context.Context
}

func (t transaction) Commit() error {
	if t.alive.Err() != nil {
		_ = t.Rollback()
		return driver.ErrBadConn
	}
	return t.Tx.Commit()
}
