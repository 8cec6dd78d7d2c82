package ha

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/nines-go/nines/election"
)

const defaultMigrateTTL = 30 * time.Second

// Migrate calls fn, which brings the application's schema up to date, while no other node runs its
// own. Every node calls it at every start, so it must skip what is done, as migration tools do. It
// may take any time. Migrate returns the error of fn.
//
// It then creates the tables of all parts so far, and [App.Close] creates those of later ones. A
// command that sets the App up and closes it thus prepares the database for servers without DDL
// rights.
//
// The context of fn ends with ctx, or if this node loses the database for 25 s, shortly before
// another one may begin. SQLite cannot renew the lock during a write transaction, so fn continues
// there: after a transaction of more than 30 s, another process that is starting may overlap with
// the rest of fn. Options.MigrateTTL changes both times.
func (a *App) Migrate(ctx context.Context, fn func(context.Context) error) error {
	if fn == nil {
		return errors.New("ha: Migrate: the function is nil")
	}

	if err := a.migrateUnderMutex(ctx, fn); err != nil {
		return err
	}
	if err := a.createTables(ctx); err != nil {
		return fmt.Errorf("ha: Migrate: %w", err)
	}

	a.mu.Lock()
	defer a.mu.Unlock()
	a.migrated = true
	return nil
}

// migrateUnderMutex calls fn while this process holds the mutex "migrate".
func (a *App) migrateUnderMutex(ctx context.Context, fn func(context.Context) error) error {
	mutex, err := a.Mutex("migrate", &election.MutexOptions{TTL: a.migrateTTL})
	if err != nil {
		return fmt.Errorf("ha: Migrate: %w", err)
	}

	// The first attempt does not wait, so that the log can say why the start is delayed.
	lock, err := mutex.TryLock(ctx)
	if err != nil {
		if errors.Is(err, election.ErrLocked) {
			a.log.Info("ha: waiting for the migrations of another process", "lock", err)
		}
		if lock, err = mutex.Lock(ctx); err != nil {
			return fmt.Errorf("ha: Migrate: %w", withRemedy(err))
		}
	}
	defer lock.Unlock(ctx) // a failure only makes the next node wait for the TTL

	// If the lock is lost, fn must end before another node begins. On SQLite, fn's own write
	// transaction keeps the lock from being renewed, so it continues there.
	work, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	if !a.isSQLite() {
		defer context.AfterFunc(lock.Context(), func() { cancel(context.Cause(lock.Context())) })()
	}

	err = fn(work)
	if err != nil && work.Err() != nil && ctx.Err() == nil {
		return fmt.Errorf("ha: Migrate: the lock was lost: %w: %w", context.Cause(work), err)
	}
	return err
}
