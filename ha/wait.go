package ha

import (
	"cmp"
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"time"

	"github.com/nines-go/nines"
	"github.com/nines-go/nines/internal/db/connbudget"
	"github.com/nines-go/nines/internal/db/dbsettings"
	"github.com/nines-go/nines/internal/db/dialect"
	"github.com/nines-go/nines/internal/db/driverconn"
	"github.com/nines-go/nines/internal/sched/backoff"
)

// attemptTimeout keeps one silent connection from using up Options.WaitForDatabase, or from
// blocking Serve.
const attemptTimeout = 10 * time.Second

// awaitMaster waits until pool reaches a server that takes writes.
func (a *App) awaitMaster(ctx context.Context, pool *sql.DB, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	var last error
	var logged time.Time
	for try := 0; ; try++ {
		err := checkMaster(ctx, pool)
		if err == nil || isPermanent(err) {
			return a.source.explain(err)
		}

		// An attempt that the deadline has cut short says less than the one before it.
		if last == nil || ctx.Err() == nil {
			last = a.source.explain(err)
		}
		if time.Since(logged) >= attemptTimeout {
			a.log.Warn("ha: waiting for the database", "error", last)
			logged = time.Now()
		}

		if err := backoff.Sleep(ctx, backoff.Delay(try, 50*time.Millisecond, time.Second)); err != nil {
			return fmt.Errorf("wait for the database: %w: %w", err, last)
		}
	}
}

// isPermanent reports whether waiting cannot cure err. It tries each dialect, because that is unknown
// until the server has responded.
func isPermanent(err error) bool {
	return dialect.Postgres.Permanent(err) || dialect.MySQL.Permanent(err) || dialect.SQLite.Permanent(err) ||
		dialect.HasState(err, duplicateStatement) // see withPoolerRemedy
}

// awaitSameDatabase repeats requireSameDatabase until the deadline, for as long as only one pool may
// have followed a failover.
func (a *App) awaitSameDatabase(ctx context.Context, background *nines.DB, deadline time.Time) error {
	if !time.Now().Before(deadline) {
		return requireSameDatabase(ctx, a.db, background)
	}
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()

	var last error
	for try := 0; ; try++ {
		_, err := connbudget.Await(ctx, attemptTimeout, func(ctx context.Context) (any, error) {
			if try > 0 {
				if err := cmp.Or(reconnect(ctx, a.db), reconnect(ctx, background)); err != nil {
					return nil, err
				}
			}
			return nil, requireSameDatabase(ctx, a.db, background)
		})
		if _, final := errors.AsType[mismatch](err); err == nil || final || dialectOf(a.db).Permanent(err) {
			return err
		}

		if last == nil {
			a.log.Warn("ha: waiting for both pools to reach one master", "error", err)
		}

		// Once the pools were seen on different servers, that remains the reported cause.
		if !errors.Is(last, errOtherServer) {
			last = err
		}
		if err := backoff.Sleep(ctx, time.Second); err != nil {
			return fmt.Errorf("wait for the database: %w: %w", err, last)
		}
	}
}

// reconnect closes the idle connections of db, and requires that a new one reaches a master. After
// a failover, the idle ones would stay with the server to which the host name used to point.
func reconnect(ctx context.Context, db *nines.DB) error {
	idle := db.Stats().Idle
	if connbudget.KeepsNoneIdle(db) {
		idle = connbudget.Size(db) // those of a pgxpool
	}

	for range idle {
		conn, err := db.Conn(ctx)
		if err != nil {
			return err
		}
		driverconn.Discard(conn)
	}
	return checkMaster(ctx, db.DB)
}

// checkMaster tests one connection. It discards one to a standby, which would stay there after a
// proxy has switched to the master.
func checkMaster(ctx context.Context, pool *sql.DB) error {
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	conn, err := pool.Conn(ctx)
	if err != nil {
		return err
	}
	defer conn.Close()

	d, err := dialect.Detect(ctx, conn)
	if err != nil {
		return err
	}

	if settings, err := dbsettings.Read(ctx, conn, d); err != nil || !settings.ReadOnly() {
		return err
	}

	if d == dialect.Postgres { // a pgxpool keeps a session that database/sql closes
		_, _ = conn.ExecContext(ctx, `SELECT pg_terminate_backend(pg_backend_pid())`)
	}
	_ = conn.Raw(func(any) error { return driver.ErrBadConn })
	return errors.New("the server is read-only: connect to the master")
}
