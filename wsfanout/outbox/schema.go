package outbox

import (
	"cmp"
	"context"
	"embed"
	"errors"
	"io/fs"
	"log/slog"
	"time"

	"github.com/nines-go/nines/internal/backoff"
	"github.com/nines-go/nines/internal/migrate"
)

var (
	//go:embed migrations
	migrations embed.FS
	// firstMigration creates all that the outbox needs to work.
	//go:embed migrations/*/0001_outbox.sql
	firstMigration embed.FS
)

// Migrations returns the schema as <dialect>/<NNNN>_<name>.sql. Open applies the files that the
// database lacks. If another tool has applied the first, the database user needs no DDL rights.
func Migrations() fs.FS { return migrate.Builtin(migrations) }

// upgradePause is the time between a node's attempts to upgrade the table.
const upgradePause = 10 * time.Minute

// upgradeWait is how long an attempt waits for the table, and Open for the first attempt.
const upgradeWait = 10 * time.Second

var errTableInUse = errors.New("a long transaction, such as a backup, is using nines_outbox")

// upgrade applies the migrations after the first, and marks t as current. It gives up if it cannot
// lock the table within timeout, because each try stalls the other sessions. Building the index
// afterwards stalls no session and may take any time.
func (t table) upgrade(ctx context.Context, timeout time.Duration) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	// If the new column exists by then, the migration is past the statement that needs the lock.
	defer time.AfterFunc(timeout, func() {
		if t.get(ctx, `SELECT failure FROM nines_outbox WHERE 1=0`) != nil {
			cancel(errTableInUse)
		}
	}).Stop()

	err := migrate.Apply(ctx, t.db, "outbox", Migrations())
	t.current.Store(err == nil)
	if err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	return nil
}

// An upgrader upgrades the table in the background. That can wait for as long as a backup runs, and
// fails without DDL rights or on an old server. None of that may keep a node from starting.
type upgrader struct {
	table  table
	cancel context.CancelFunc // ends the first attempt
	done   chan struct{}      // closed when that has ended
}

// startUpgrade starts the first attempt. It waits for it for at most waitForUpgrade.
func startUpgrade(ctx context.Context, t table, log *slog.Logger) (*upgrader, error) {
	const meanwhile = "until then, an INSERT of only topic and data may fail, and topics do not take turns"
	work, cancel := context.WithCancel(context.WithoutCancel(ctx))
	u := &upgrader{t, cancel, make(chan struct{})}
	go func() {
		defer close(u.done)
		defer cancel()
		if err := t.upgrade(work, upgradeWait); err != nil && work.Err() == nil {
			log.Warn("outbox cannot upgrade its table and will try again; "+meanwhile, "error", err)
		}
	}()

	select {
	case <-u.done:
	case <-time.After(waitForUpgrade(ctx)):
		log.Warn("outbox will finish upgrading its table in the background; " + meanwhile)
	case <-ctx.Done():
		cancel()
		<-u.done
		return nil, ctx.Err()
	}
	return u, nil
}

// waitForUpgrade returns upgradeWait, or half of the time that ctx has left if that is less.
func waitForUpgrade(ctx context.Context) time.Duration {
	if deadline, ok := ctx.Deadline(); ok {
		return min(upgradeWait, time.Until(deadline)/2)
	}
	return upgradeWait
}

// run repeats the upgrade until it succeeds or ctx ends.
func (u *upgrader) run(ctx context.Context) {
	defer context.AfterFunc(ctx, u.cancel)()
	<-u.done
	for !u.table.current.Load() && backoff.Sleep(ctx, upgradePause) == nil {
		_ = u.table.upgrade(ctx, upgradeWait) // the first attempt has logged the cause
	}
}
