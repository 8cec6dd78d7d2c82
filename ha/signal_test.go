//go:build unix

package ha_test

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/ha"
	"github.com/nines-go/nines/internal/testrig/lab"
	"github.com/nines-go/nines/internal/testrig/timing"
)

func TestMain(m *testing.M) {
	lab.RunChild("migrate", migrateUntilASignal)
	os.Exit(m.Run())
}

// A migration is the configuration of the child.
type migration struct {
	File           string
	HandlesSignals bool // the program derives its context from the signals
	Hangs          bool // its function ignores the context
	Late           bool // the signal takes a moment to end its context
	Cancelable     bool // its context can end, but not by a signal
	Serves         bool // Serve is in progress
}

func migrateUntilASignal(m migration) error {
	ctx := context.Background()
	if m.HandlesSignals {
		var stop func()
		ctx, stop = signal.NotifyContext(ctx, syscall.SIGTERM)
		context.AfterFunc(ctx, stop)
	}

	signaled := ctx
	if m.Late || m.Cancelable {
		var cancel func()
		ctx, cancel = context.WithCancel(context.Background())
		context.AfterFunc(signaled, func() { time.AfterFunc(50*time.Millisecond, cancel) })
	}

	app, err := ha.Connect(ctx, "sqlite", m.File, "test", &ha.Options{MigrateTTL: 5 * time.Minute})
	if err != nil {
		return err
	}
	if m.Serves {
		return migrateWhileServing(app)
	}

	_ = app.Migrate(ctx, func(ctx context.Context) error {
		fmt.Println("migrating")
		<-ctx.Done()
		fmt.Println("canceled")
		if m.Hangs {
			time.Sleep(time.Hour)
		}
		return ctx.Err()
	})

	if !m.HandlesSignals {
		time.Sleep(time.Hour) // Only the signal can end a program that ignores the error.
	}
	return app.Close()
}

// migrateWhileServing migrates in a part, whose function returns only after the shutdown has begun.
func migrateWhileServing(app *ha.App) error {
	defer app.Close()
	err := app.Add(func(serving context.Context) error {
		_ = app.Migrate(context.Background(), func(ctx context.Context) error {
			fmt.Println("migrating")
			<-ctx.Done()
			<-serving.Done()
			return ctx.Err()
		})
		return nil
	})
	return cmp.Or(err, app.Serve(context.Background()))
}

func TestSignalDuringMigrate(t *testing.T) {
	t.Parallel()
	for name, m := range map[string]migration{
		"plain":         {},
		"own handler":   {HandlesSignals: true},
		"late handler":  {HandlesSignals: true, Late: true},
		"other context": {Cancelable: true},
		"second signal": {Hangs: true},
		"during Serve":  {Serves: true},
	} {
		t.Run(name, func(t *testing.T) {
			m.File = sqliteFile(t)
			child := lab.StartChild(t, "migrate", m, nil)
			child.AwaitLine(t, "migrating")
			child.Signal(syscall.SIGTERM)
			if m.Hangs {
				child.AwaitLine(t, "canceled")
				child.Signal(syscall.SIGTERM)
			}

			if err := child.Wait(t); m.HandlesSignals || m.Serves {
				require.NoError(t, err)
			} else {
				require.ErrorContains(t, err, "signal: terminated")
			}

			lock, err := must(connect(t, "sqlite", m.File, nil).Mutex("migrate", nil)).TryLock(timing.Context(t))
			require.Equal(t, m.Hangs, err != nil, "only a process that was stopped at once keeps its lock: %v", err)
			if err == nil {
				require.NoError(t, lock.Unlock(t.Context()))
			}
		})
	}
}
