package ha

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/nines-go/nines/internal/backoff"
	"github.com/nines-go/nines/internal/dbsettings"
	"github.com/nines-go/nines/internal/dialect"
)

// attemptTimeout keeps one silent connection from using up Options.WaitForDatabase, or from
// blocking Serve.
const attemptTimeout = 10 * time.Second

// awaitMaster waits until pool reaches a server that takes writes.
func awaitMaster(ctx context.Context, pool *sql.DB, timeout time.Duration, log *slog.Logger) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	var last error
	var logged time.Time
	for try := 0; ; try++ {
		err := checkMaster(ctx, pool)
		// The dialect is unknown until the server has responded.
		if err == nil || dialect.Postgres.Permanent(err) || dialect.MySQL.Permanent(err) || dialect.SQLite.Permanent(err) {
			return err
		}

		if last == nil || ctx.Err() == nil {
			last = err
		}
		if time.Since(logged) >= attemptTimeout {
			log.Warn("ha: waiting for the database", "error", last)
			logged = time.Now()
		}

		if err := backoff.Sleep(ctx, backoff.Delay(try, 50*time.Millisecond, time.Second)); err != nil {
			return fmt.Errorf("wait for the database: %w: %w", err, last)
		}
	}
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
