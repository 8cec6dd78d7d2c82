package failover_test

import (
	"context"
	"database/sql"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines"
	"github.com/nines-go/nines/ha"
	"github.com/nines-go/nines/internal/part/stretch"
	"github.com/nines-go/nines/internal/sched/backoff"
	"github.com/nines-go/nines/internal/testrig/faultnet"
	"github.com/nines-go/nines/internal/testrig/lab"
	"github.com/nines-go/nines/internal/testrig/skip"
	"github.com/nines-go/nines/internal/testrig/timing"
)

// These tests check that the care of a pool does not harm the program that uses it.

func onSetups(t *testing.T, names string, replicas int, test func(*testing.T, *site)) {
	t.Parallel()
	for name := range strings.FieldsSeq(names) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, newSite(t, poolSetups[name], replicas))
		})
	}
}

// workerOn is like worker, for a pool that the test has opened. stop returns the result of Run.
func (s *site) workerOn(pool *sql.DB, parts ...any) (app *ha.App, stop func() error) {
	t := s.t
	opts := &ha.Options{NoLinks: !s.workerOnLinks, Logger: s.logger()}
	if s.background != nil {
		opts.BackgroundDB = s.background
	} else if !s.onePool {
		opts.BackgroundDB = s.pool(s.dsn, 8)
	}
	app, err := ha.Open(timing.Context(t), pool, "test", opts)
	require.NoError(t, err)
	stretch.Timeouts(app.Node())

	result := make(chan error, 1)
	ctx, cancel := context.WithCancel(t.Context())
	go func() { result <- app.Run(ctx, nines.Config{Parts: parts, ShutdownTimeout: 20 * time.Second}) }()
	stop = sync.OnceValue(func() error {
		cancel()
		return <-result
	})
	t.Cleanup(func() { _ = stop() })

	require.NoError(t, app.Node().WaitReady(timing.Context(t)))
	time.Sleep(time.Second) // The pool is tested once.
	return app, stop
}

// withRunningTime is like context.WithTimeout, but a stall of the process counts as one tick.
func withRunningTime(parent context.Context, limit time.Duration) (context.Context, context.CancelFunc) {
	const tick = 100 * time.Millisecond
	ctx, cancel := context.WithCancel(parent)
	go func() {
		defer cancel()
		for range limit / tick {
			if backoff.Sleep(ctx, tick) != nil {
				return
			}
		}
	}()
	return ctx, cancel
}

// readFor runs queries from several goroutines, and returns the number of those that failed.
func readFor(t *testing.T, pool *sql.DB, readers int, period time.Duration) int64 {
	var failed, slow, all atomic.Int64
	var reading sync.WaitGroup
	for range readers {
		reading.Go(func() {
			for end := time.Now().Add(period); time.Now().Before(end); all.Add(1) {
				began := time.Now()
				ctx, cancel := withRunningTime(t.Context(), 2*time.Second)
				if pool.QueryRowContext(ctx, `SELECT 1`).Scan(new(int)) != nil {
					failed.Add(1)
				}
				cancel()
				if time.Since(began) > 150*time.Millisecond {
					slow.Add(1)
				}
				time.Sleep(15 * time.Millisecond)
			}
		})
	}
	reading.Wait()

	stats := pool.Stats()
	t.Logf("%d reads, %d slow, %d failed; %d open, waited %v",
		all.Load(), slow.Load(), failed.Load(), stats.OpenConnections, stats.WaitDuration)
	return failed.Load()
}

func TestPoolDoesNotGrowAfterAFailoverThatEndsItsSessions(t *testing.T) {
	onSetups(t, "pgx mysql", 1, func(t *testing.T, s *site) {
		name := s.route()
		pool := s.pool(name.dsn, 100)
		s.workerOn(pool)

		s.servers.Replayed()
		s.servers.Promote(1)
		name.SetTarget(s.servers.Addr(1))
		name.Disconnect()
		readFor(t, pool, 3, 14*time.Second)
		require.LessOrEqual(t, pool.Stats().OpenConnections, 8, "three readers need three connections")
	})
}

func TestPoolDoesNotGrowOnAReadOnlyDatabase(t *testing.T) {
	skip.UnlessLong(t)
	onSetups(t, "libpq mysql pgxpool mysql-one-pool", 0, func(t *testing.T, s *site) {
		name := s.route()
		pool := s.pool(name.dsn, 100)
		s.workerOn(pool)
		time.Sleep(3 * time.Second)

		name.logins.Store(0)
		s.servers.SetReadOnly(0, true)
		require.Zero(t, readFor(t, pool, 3, 20*time.Second))
		t.Logf("%d logins", name.logins.Load())
		require.LessOrEqual(t, pool.Stats().OpenConnections, 8)
		if !s.onePool { // A single pool also has the logins of the search for a master.
			require.LessOrEqual(t, name.logins.Load(), int64(20))
		}
	})
}

func TestPoolOfOneKeepsItsSessionThroughAReadOnlyPeriod(t *testing.T) {
	onSetups(t, "pgx mysql", 0, func(t *testing.T, s *site) {
		pool := s.pool(s.dsn, 1)
		s.workerOn(pool)
		_, err := pool.Exec(`CREATE TEMPORARY TABLE report (n int)`)
		require.NoError(t, err)

		s.servers.SetReadOnly(0, true)
		time.Sleep(5 * time.Second)
		require.NoError(t, pool.QueryRow(`SELECT count(*) FROM report`).Scan(new(int)))
	})
}

func TestPoolKeepsASessionThatTheProgramHasMadeReadOnly(t *testing.T) {
	onSetups(t, "pgx", 0, func(t *testing.T, s *site) {
		pool := s.pool(s.dsn, 1)
		s.workerOn(pool)
		_, err := pool.Exec(`SET SESSION CHARACTERISTICS AS TRANSACTION READ ONLY`)
		require.NoError(t, err)

		time.Sleep(5 * time.Second)
		_, err = pool.Exec(`CREATE TABLE sales (n int)`)
		require.ErrorContains(t, err, "read-only")
	})
}

func TestPoolWhoseUsersChooseTheAccessModeIsLeftAlone(t *testing.T) {
	skip.UnlessLong(t)
	onSetups(t, "pgx", 0, func(t *testing.T, s *site) {
		name := s.route()
		pool := s.pool(name.dsn, appConns)
		app, _ := s.workerOn(pool)

		name.logins.Store(0)
		for range 150 {
			require.NoError(t, onConns(t.Context(), app.DB(), 1, `SET default_transaction_read_only=on`))
			time.Sleep(100 * time.Millisecond)
		}
		t.Logf("%d logins, waited %v", name.logins.Load(), pool.Stats().WaitDuration)
		require.LessOrEqual(t, name.logins.Load(), int64(2))
	})
}

func TestPoolKeepsItsReadsWhileTheNewMasterIsUnreachable(t *testing.T) {
	skip.UnlessLong(t)
	onSetups(t, "pgx mysql", 0, func(t *testing.T, s *site) {
		name := s.route()
		pool := s.pool(name.dsn, appConns)
		app, _ := s.workerOn(pool)
		require.NoError(t, onConns(t.Context(), app.DB(), appConns, `SELECT 1`))

		down, err := faultnet.ListenProxy(s.servers.Addr(0))
		require.NoError(t, err)
		down.Close()
		name.SetTarget(down.Addr())
		s.servers.SetReadOnly(0, true)
		require.Zero(t, readFor(t, pool, 3, 12*time.Second))
	})
}

func TestPoolKeepsItsLastConnectionWhileLoginsFail(t *testing.T) {
	onSetups(t, "libpq", 0, func(t *testing.T, s *site) {
		name := s.route()
		pool := s.pool(name.dsn, appConns)
		s.workerOn(pool)
		pool.SetMaxIdleConns(1) // Light traffic has needed only one connection.
		pool.SetMaxIdleConns(appConns)

		down, err := faultnet.ListenProxy(s.servers.Addr(0))
		require.NoError(t, err)
		down.Close()
		name.SetTarget(down.Addr())
		s.servers.SetReadOnly(0, true)
		time.Sleep(5 * time.Second)
		require.NoError(t, pool.QueryRow(`SELECT 1`).Scan(new(int)))
	})
}

func TestPoolShrinksOnAReadOnlyDatabase(t *testing.T) {
	skip.UnlessLong(t)
	onSetups(t, "libpq", 0, func(t *testing.T, s *site) {
		pool := s.pool(s.dsn, appConns)
		pool.SetConnMaxIdleTime(5 * time.Second)
		app, _ := s.workerOn(pool)

		s.servers.SetReadOnly(0, true)
		require.NoError(t, onConns(t.Context(), app.DB(), appConns, `SELECT 1`))
		time.Sleep(15 * time.Second)
		require.LessOrEqual(t, pool.Stats().OpenConnections, 2)
	})
}

type poolCloser struct{ pool *pgxpool.Pool }

func (c poolCloser) Close() error {
	c.pool.Close()
	return nil
}

func TestPoolThatIsAPartClosesDuringAPause(t *testing.T) {
	skip.UnlessLong(t)
	onSetups(t, "pgxpool", 0, func(t *testing.T, s *site) {
		var port int
		_, err := fmt.Sscanf(s.servers.Addr(0), "127.0.0.1:%d", &port)
		require.NoError(t, err)
		pooler := lab.PgBouncer(t, s.servers.(*lab.PostgresCluster), port)
		console, err := sql.Open("postgres", strings.Replace(pooler.DSN(0), "app0", "pgbouncer", 1))
		require.NoError(t, err)
		defer console.Close()

		pool, err := pgxpool.New(t.Context(), pooler.DSN(1)+" default_query_exec_mode=exec pool_max_conns=10")
		require.NoError(t, err)
		_, stop := s.workerOn(stdlib.OpenDBFromPool(pool), poolCloser{pool})

		_, err = console.Exec("PAUSE")
		require.NoError(t, err)
		time.Sleep(25 * time.Second)

		began := time.Now()
		err = stop()
		t.Logf("stopped after %v", time.Since(began))
		require.NoError(t, err)
	})
}

func TestPoolServesReadsWhileLocksTimeOutOnALockedTable(t *testing.T) {
	skip.UnlessLong(t)
	onSetups(t, "pgx libpq", 0, func(t *testing.T, s *site) {
		pool := s.pool(s.dsn, appConns)
		app, _ := s.workerOn(pool)
		lock := func(name string, timeout time.Duration) error {
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			defer cancel()
			mutex, err := app.Mutex(name, nil)
			if err != nil {
				return err
			}
			held, err := mutex.Lock(ctx)
			if err != nil {
				return err
			}
			return held.Unlock(ctx)
		}
		require.NoError(t, lock("first", timing.Timeout))

		migration, err := s.pool(s.dsn, 1).Begin()
		require.NoError(t, err)
		defer migration.Rollback()
		_, err = migration.Exec(`LOCK TABLE nines_lease_terms, nines_lease_beats`)
		require.NoError(t, err)

		var locking sync.WaitGroup
		defer locking.Wait()
		for caller := range 3 {
			locking.Go(func() {
				for order := range 50 {
					_ = lock(fmt.Sprintf("order-%d-%d", caller, order), 250*time.Millisecond)
				}
			})
		}
		require.Zero(t, readFor(t, pool, 1, 12*time.Second))
	})
}

func TestPoolOfOneKeepsItsSessionThroughAStall(t *testing.T) {
	// pgx closes a session whose ping is late, so it is left out.
	onSetups(t, "mysql", 0, func(t *testing.T, s *site) {
		name := s.route()
		pool := s.pool(name.dsn, 1)
		s.workerOn(pool)
		_, err := pool.Exec(`CREATE TEMPORARY TABLE report (n int)`)
		require.NoError(t, err)

		name.Cut()
		time.Sleep(5 * time.Second)
		name.Heal()
		require.NoError(t, pool.QueryRow(`SELECT count(*) FROM report`).Scan(new(int)))
	})
}

func TestPoolDoesNotGrowAfterASwitchover(t *testing.T) {
	onSetups(t, "libpq", 1, func(t *testing.T, s *site) {
		name := s.route()
		s.dsn = name.dsn // The background pool follows the name too.
		pool := s.pool(name.dsn, 100)
		s.workerOn(pool)

		s.servers.SetReadOnly(0, true)
		s.servers.Replayed()
		s.servers.Promote(1)
		name.SetTarget(s.servers.Addr(1))
		readFor(t, pool, 3, 14*time.Second)

		// The last sweep may be running. It closes the connections that the readers have opened meanwhile.
		timing.Eventually(t, func() bool { return pool.Stats().OpenConnections <= 8 },
			"three readers need three connections")
	})
}

// A full server would refuse the logins.
func TestPoolThatGrowsAfterAFailoverNeedsNoFurtherLogin(t *testing.T) {
	onSetups(t, "libpq", 1, func(t *testing.T, s *site) {
		name := s.route()
		pool := s.pool(name.dsn, 100)
		app, _ := s.workerOn(pool)

		s.servers.Replayed()
		s.servers.Promote(1)
		name.SetTarget(s.servers.Addr(1))
		name.logins.Store(0)
		name.Disconnect()
		timing.Eventually(t, func() bool { return name.logins.Load() > 0 }, "the repair begins")
		time.Sleep(3 * time.Second)
		require.NoError(t, onConns(timing.Context(t), app.DB(), 20, `SELECT 1`))

		name.logins.Store(0)
		require.Zero(t, readFor(t, pool, 3, 10*time.Second))
		require.Zero(t, name.logins.Load())
	})
}
