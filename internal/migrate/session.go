package migrate

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"hash/fnv"
	"slices"
	"strings"
	"time"

	"github.com/nines-go/nines/internal/backoff"
	"github.com/nines-go/nines/internal/dialect"
)

// session is a connection and the lock under which it works.
type session struct {
	dialect dialect.Dialect
	conn    *sql.Conn
	lock    string

	yields       bool // it gives up on a table lock after a moment, and tries again later
	serializable bool // the default isolation level of a MySQL connection
}

// SQLSTATE codes of PostgreSQL.
const (
	uniqueViolation    = "23505"
	activeTransaction  = "25001"
	invalidTermination = "2D000"
	duplicateObject    = "42710"
	duplicateTable     = "42P07"
	objectInUse        = "55006"
	lockNotAvailable   = "55P03"
	deadlockDetected   = "40P01"
	unsafeEnumValue    = "55P04"
)

const mysqlLockTimeout, mysqlDeadlock = 1205, 1213

func hasState(err error, states ...string) bool {
	var coded interface{ SQLState() string }
	return errors.As(err, &coded) && slices.Contains(states, coded.SQLState())
}

func (s *session) exec(ctx context.Context, query string, args ...any) error {
	_, err := s.conn.ExecContext(ctx, query, args...)
	return err
}

// each scans every row of a query into dest and calls fn.
func (s *session) each(ctx context.Context, query string, args, dest []any, fn func()) error {
	rows, err := s.conn.QueryContext(ctx, query, args...)
	if err != nil {
		return err
	}
	defer rows.Close()
	for rows.Next() {
		if err := rows.Scan(dest...); err != nil {
			return err
		}
		fn()
	}
	return rows.Err()
}

func (s *session) quote(identifier string) string {
	q := `"`
	if s.dialect == dialect.MySQL {
		q = "`"
	}
	return q + strings.ReplaceAll(identifier, q, q+q) + q
}

// enter takes MySQL's lock, which has to outlast the implicit commits of DDL, and returns the
// function that releases it. The other dialects lock in each transaction.
func (s *session) enter(ctx context.Context) (leave func(), err error) {
	if s.dialect != dialect.MySQL {
		return func() {}, nil
	}
	var variable, level string // MySQL and MariaDB name the variable differently
	err = s.each(ctx, `SHOW VARIABLES LIKE 't%_isolation'`, nil, []any{&variable, &level},
		func() { s.serializable = level == "SERIALIZABLE" })
	var result sql.NullInt64
	for err == nil && result.Int64 != 1 {
		err = s.conn.QueryRowContext(ctx, `SELECT GET_LOCK(?, 5)`, s.lock).Scan(&result)
	}
	cleanup := []string{}
	if err == nil && s.yields { // other sessions queue behind DDL that waits for a table
		var seconds int
		if err = s.conn.QueryRowContext(ctx, `SELECT @@SESSION.lock_wait_timeout`).Scan(&seconds); err == nil {
			cleanup = append(cleanup, fmt.Sprintf(`SET SESSION lock_wait_timeout = %d`, seconds))
			err = s.exec(ctx, `SET SESSION lock_wait_timeout = 2`)
		}
	}
	leave = func() {
		for _, query := range cleanup {
			_ = s.exec(context.WithoutCancel(ctx), query)
		}
		_ = s.exec(context.WithoutCancel(ctx), `DO RELEASE_LOCK(?)`, s.lock)
	}
	if err != nil && result.Int64 == 1 {
		leave()
	}
	return leave, err
}

var errBusy = errors.New("another process is migrating")

// retry calls fn until it no longer fails on another process's lock, or ctx ends. SQLite's own
// busy_timeout may be short, and does not apply while several processes create the journal.
func (s *session) retry(ctx context.Context, fn func() error) error {
	var busy error
	yielded := 0
	for n := 0; ; n++ {
		err := fn()
		delay := backoff.Delay(n, time.Millisecond, 100*time.Millisecond)
		if s.yields && (hasState(err, lockNotAvailable, deadlockDetected) || s.dialect.HasCode(err, mysqlLockTimeout)) {
			delay = backoff.Delay(yielded, time.Second, 20*time.Second) // each try stalls the table
			yielded++
		} else if !s.dialect.Busy(err) && !errors.Is(err, errBusy) {
			if err != nil && busy != nil && ctx.Err() != nil {
				return fmt.Errorf("%w: %w", err, busy)
			}
			return err
		}
		busy = err
		select {
		case <-time.After(delay):
		case <-ctx.Done():
			return fmt.Errorf("%w: %w", ctx.Err(), busy)
		}
	}
}

// begin starts a transaction that excludes other callers.
func (s *session) begin(ctx context.Context) error {
	switch {
	case s.dialect == dialect.SQLite:
		return s.exec(ctx, `BEGIN IMMEDIATE`)
	case s.dialect == dialect.Postgres:
		// A stricter level would take the snapshot before the lock and hide the last holder's rows.
		if err := s.exec(ctx, `BEGIN ISOLATION LEVEL READ COMMITTED`); err != nil {
			return err
		}
		return s.tryAdvisoryLock(ctx)
	case s.serializable:
		// Reading the ledger would take gap locks, on which callers for two schemas deadlock.
		if err := s.exec(ctx, `SET TRANSACTION ISOLATION LEVEL REPEATABLE READ`); err != nil {
			return err
		}
	}
	return s.exec(ctx, `START TRANSACTION`)
}

// locked runs fn in a transaction that excludes other callers. It may call fn more than once.
func (s *session) locked(ctx context.Context, fn func() error) error {
	return s.retry(ctx, func() error {
		err := s.begin(ctx)
		if err == nil {
			err = fn()
		}
		if err == nil {
			err = s.exec(ctx, `COMMIT`)
		}
		if err != nil { // even a canceled BEGIN may have taken effect
			_ = s.exec(context.WithoutCancel(ctx), `ROLLBACK`)
		}
		return err
	})
}

// tryAdvisoryLock locks for the length of the transaction, which also works behind a transaction
// pooler. It does not wait in the server: a waiting query holds a snapshot, and CREATE INDEX
// CONCURRENTLY waits for all older snapshots.
func (s *session) tryAdvisoryLock(ctx context.Context) error {
	h := fnv.New64a()
	h.Write([]byte(s.lock))
	var got bool
	err := s.conn.QueryRowContext(ctx, `SELECT pg_try_advisory_xact_lock($1)`, int64(h.Sum64())).Scan(&got)
	if err != nil {
		return err
	}
	if !got {
		return errBusy
	}
	return s.keepLock(ctx)
}

// keepLock lets the transaction idle for another minute, after which the server takes the lock from
// a frozen process. It also closes the previous query's portal, and so releases its snapshot.
func (s *session) keepLock(ctx context.Context) error {
	return s.exec(ctx, `SET LOCAL idle_in_transaction_session_timeout = '60s'`)
}
