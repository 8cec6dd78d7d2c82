package connbudget_test

import (
	"context"
	"database/sql"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/internal/db/connbudget"
	"github.com/nines-go/nines/internal/db/dialect"
	"github.com/nines-go/nines/internal/sched/backoff"
)

const places = 4

// A libraryHandle is a handle of the library, as nines.DB is.
type libraryHandle struct {
	pairablePool
	connbudget.Plain[*libraryHandle]
	beforeConn func()
}

func (h *libraryHandle) Conn(ctx context.Context) (*sql.Conn, error) {
	if h.beforeConn != nil {
		h.beforeConn()
	}
	return h.DB.Conn(ctx)
}

// newPair returns a program's pool of the given size, and the server of its background pool.
func newPair(t *testing.T, size int) (*libraryHandle, *server) {
	program, background := new(libraryHandle), new(libraryHandle)
	var s *server
	program.DB, _ = newServer(t, size)
	background.DB, s = newServer(t, 12)
	connbudget.Pair(program, background, places)
	return program, s
}

// slowCall is a call of a part that takes a second.
func slowCall(ctx context.Context, db connbudget.DB, part string) error {
	pool := connbudget.Pool{DB: db, Dialect: dialect.MySQL, Part: part}
	return pool.OnConn(ctx, connbudget.Read, func(context.Context, *sql.Conn) (bool, error) {
		time.Sleep(time.Second)
		return true, nil
	})
}

func TestOnlyAFullPoolOverflows(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db, background := newPair(t, 1)
		require.NoError(t, programWrite(t.Context(), db))
		require.Zero(t, background.connects)

		began := time.Now()
		holding(t, db.DB, func() { require.NoError(t, programWrite(t.Context(), db)) })
		require.Equal(t, []string{"UPDATE"}, background.log)
		require.Zero(t, time.Since(began))
	})
}

// The program's own callers keep its pool full, and the calls still get their share of it.
func TestCallsUseBothPools(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size, seconds = 40, 20
		db, background := newPair(t, size)
		end := time.Now().Add(seconds * time.Second)

		var callers sync.WaitGroup
		var calls atomic.Int32
		for range 100 {
			callers.Go(func() {
				for time.Now().Before(end) {
					holding(t, db.DB, func() { time.Sleep(time.Second) })
				}
			})
			callers.Go(func() {
				for time.Now().Before(end) && assert.NoError(t, slowCall(t.Context(), db, "values")) {
					calls.Add(1)
				}
			})
		}

		callers.Wait()
		require.Greater(t, int(calls.Load()), seconds*size/2)
		require.Equal(t, places-1, background.connects)
	})
}

func TestPartsTakeTurnsOnTheBackgroundPool(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db, _ := newPair(t, 1)
		holding(t, db.DB, func() {
			// The queue moves, so its end may be minutes away.
			var uploads sync.WaitGroup
			defer uploads.Wait()
			for range 1000 {
				uploads.Go(func() { assert.NoError(t, slowCall(t.Context(), db, "files")) })
			}
			synctest.Wait()

			began := time.Now()
			require.NoError(t, slowCall(t.Context(), db, "limits"))
			require.LessOrEqual(t, time.Since(began), 3*time.Second)
		})
	})
}

func TestBlockedPartLeavesAPlaceToTheOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db, background := newPair(t, 1)
		background.set(&background.locked, true)
		holding(t, db.DB, func() {
			var blocked sync.WaitGroup
			defer blocked.Wait()
			defer background.set(&background.locked, false)
			for range 2 * places {
				blocked.Go(func() { assert.NoError(t, programWrite(t.Context(), db)) })
			}
			synctest.Wait()

			require.NoError(t, slowCall(t.Context(), db, "limits"))
		})
	})
}

// Both pools are blocked in either case. Only the heartbeats tell a stall from a deadlock.
func TestCallsOutwaitAStallOfTheDatabaseButNoDeadlock(t *testing.T) {
	for _, stalls := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			db, background := newPair(t, 1)
			heartbeats := connbudget.Join(db, dialect.MySQL, 0)
			defer heartbeats.Close()

			var work sync.WaitGroup
			defer work.Wait()
			ctx, stop := context.WithCancel(connbudget.Housekeeping(t.Context()))
			defer stop()
			work.Go(func() {
				for backoff.Sleep(ctx, time.Second) == nil {
					_ = heartbeats.Do(ctx, func(c *connbudget.Conn) error { return c.QueryRowContext(ctx, "SELECT 1").Scan() })
				}
			})

			holding(t, db.DB, func() {
				resume := connbudget.PauseOverflow(t.Context(), db)
				background.set(&background.stalled, stalls)
				work.Go(func() {
					time.Sleep(3 * time.Minute)
					background.set(&background.stalled, false)
					resume()
				})
				require.Equal(t, !stalls, connbudget.Stalled(programWrite(t.Context(), db)))
			})
		})
	}
}

func TestCallThatLosesTheLastConnectionMoves(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db, background := newPair(t, 1)
		db.beforeConn = func() {
			last, err := db.DB.Conn(t.Context())
			require.NoError(t, err)
			t.Cleanup(func() { last.Close() })
		}

		require.NoError(t, programWrite(t.Context(), db))
		require.Equal(t, []string{"UPDATE"}, background.log)
	})
}

func TestCallWaitsForTheProgramsPoolIfTheServerIsFull(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db, background := newPair(t, 1)
		background.refusal = errors.New("too many connections")

		var callers sync.WaitGroup
		holding(t, db.DB, func() {
			for range 100 {
				callers.Go(func() { assert.NoError(t, programWrite(t.Context(), db)) })
			}
			time.Sleep(40 * time.Second)
		})
		callers.Wait()
		require.LessOrEqual(t, background.connects, 40, "one login a second")

		began := time.Now()
		holding(t, db.DB, func() { require.True(t, connbudget.Stalled(programWrite(t.Context(), db))) })
		require.LessOrEqual(t, time.Since(began), time.Minute)
	})
}

// database/sql gives a free connection to a random waiter, so a call in that queue would compete with
// the background work.
func TestCallsLeaveAFullBackgroundPoolToItsOwnWork(t *testing.T) {
	for fullFor, maxDelay := range map[time.Duration]time.Duration{
		10 * time.Millisecond: 20 * time.Millisecond,
		4 * time.Second:       100 * time.Millisecond,
		30 * time.Second:      5 * time.Second, // A place that has had no connection for long takes a pause.
	} {
		synctest.Test(t, func(t *testing.T) {
			db, _ := newPair(t, 1)
			background := connbudget.BackgroundOf(db).DB
			background.SetMaxOpenConns(1)

			holding(t, db.DB, func() {
				called := make(chan error, 1)
				holding(t, background, func() {
					go func() { called <- programWrite(t.Context(), db) }()
					time.Sleep(fullFor)
				})
				require.Zero(t, background.Stats().WaitCount)

				began := time.Now()
				require.NoError(t, <-called)
				require.LessOrEqual(t, time.Since(began), maxDelay)
			})
		})
	}
}

func TestPlacesReturnAfterFailures(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db, background := newPair(t, 1)
		pool := connbudget.Pool{DB: db, Dialect: dialect.MySQL}
		holding(t, db.DB, func() {
			background.set(&background.locked, true)
			for range 2 * places {
				short, cancel := context.WithTimeout(t.Context(), time.Second)
				require.ErrorIs(t, programWrite(short, db), context.DeadlineExceeded)
				cancel()

				require.Error(t, pool.Do(t.Context(), func(*connbudget.Conn) error { return errors.New("refused") }))
				require.Panics(t, func() {
					_ = pool.OnConn(t.Context(), connbudget.Read, func(context.Context, *sql.Conn) (bool, error) { panic("scan") })
				})
			}

			background.set(&background.locked, false)
			require.NoError(t, programWrite(t.Context(), db))
		})
	})
}
