package ha_test

import (
	"context"
	"database/sql"
	"errors"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/cluster/cache"
	"github.com/nines-go/nines/cluster/ratelimit"
	"github.com/nines-go/nines/dbrouter"
	"github.com/nines-go/nines/ha"
	"github.com/nines-go/nines/ha/hapgx"
	"github.com/nines-go/nines/internal/db/connbudget"
	"github.com/nines-go/nines/internal/part/stretch"
	"github.com/nines-go/nines/internal/testrig/faultnet"
	"github.com/nines-go/nines/internal/testrig/lab"
	"github.com/nines-go/nines/internal/testrig/timing"
	"github.com/nines-go/nines/jobs"
)

type chore struct{}

func (chore) Kind() string { return "chore" }

func openPgxpool(t *testing.T, size int32) (*ha.App, *pgxpool.Pool) {
	_, dsn := lab.Database(t)
	cfg := must(pgxpool.ParseConfig(dsn))
	cfg.MaxConns = size
	pool := must(pgxpool.NewWithConfig(t.Context(), cfg))
	t.Cleanup(pool.Close)

	app := must(hapgx.Open(timing.Context(t), pool, "test", &ha.Options{Logger: logTo(t.Output())}))
	t.Cleanup(func() { require.NoError(t, app.Close()) })
	return app, pool
}

// onEachPool runs a test with an App on each kind of pool. The program's pool has four connections.
func onEachPool(t *testing.T, test func(t *testing.T, app *ha.App)) {
	connected := func(t *testing.T, driver, dsn string) *ha.App {
		app := connect(t, driver, dsn, nil)
		app.DB().SetMaxOpenConns(4)
		return app
	}
	routed := func(t *testing.T, driver, dsn string) *ha.App {
		router := newRouter(t, dbrouter.Config{DriverName: driver, DataSource: dsn, MaxOpenConns: 4})
		return open(t, router, &ha.Options{BackgroundDB: limitedPool(t, driver, dsn, 8)})
	}
	source := func(_, dsn string) string { return dsn }

	t.Parallel()
	var all sync.WaitGroup // The tests only wait, so the limit of t.Parallel is too low for them.
	defer all.Wait()
	for name, create := range map[string]func(t *testing.T) *ha.App{
		"pgx":          func(t *testing.T) *ha.App { return connected(t, "pgx", source(lab.Database(t))) },
		"pq":           func(t *testing.T) *ha.App { return connected(t, "postgres", source(lab.Database(t))) },
		"mysql":        func(t *testing.T) *ha.App { return connected(t, "mysql", source(lab.MySQL(t))) },
		"sqlite":       func(t *testing.T) *ha.App { return connected(t, "sqlite", sqliteFile(t)) },
		"router-pgx":   func(t *testing.T) *ha.App { return routed(t, "pgx", source(lab.Database(t))) },
		"router-mysql": func(t *testing.T) *ha.App { return routed(t, "mysql", source(lab.MySQL(t))) },
		"pgxpool": func(t *testing.T) *ha.App {
			app, _ := openPgxpool(t, 4)
			return app
		},
	} {
		all.Go(func() { t.Run(name, func(t *testing.T) { test(t, create(t)) }) })
	}
}

// takeAll holds the four connections of the program's pool until release is called.
func takeAll(t *testing.T, app *ha.App) (release func()) {
	var held []*sql.Conn
	for range 4 {
		conn := must(app.DB().Conn(timing.Context(t)))
		must(conn.ExecContext(t.Context(), "SELECT 1"))
		held = append(held, conn)
	}

	release = func() {
		for _, conn := range held {
			conn.Close()
		}
	}
	t.Cleanup(release)
	return release
}

func TestEveryCallFailsOnAFrozenPool(t *testing.T) {
	onEachPool(t, func(t *testing.T, app *ha.App) {
		ctx := timing.Context(t)
		values := app.Values()
		runner := must(app.Jobs(nil))
		files := must(app.Files(ctx, nil))
		box := must(app.Outbox(ctx, nil))
		if !timing.Long() { // A stall delays the verdict on the pool, but not the timeout of Flush.
			stretch.Timeouts(box)
		}
		mutex := must(app.Mutex("m", nil))
		ones := must(ha.Cache(app, cache.Config[int]{Name: "ones", Load: func(ctx context.Context, _ string) (n int, err error) {
			err = app.DB().QueryRowContext(ctx, "SELECT 1").Scan(&n)
			return n, err
		}}))
		unused := must(jobs.New(jobs.Config{DB: app.DB()}))
		id := must(runner.Enqueue(ctx, chore{}, nil))

		ended := must(runner.Enqueue(ctx, chore{}, nil))
		require.NoError(t, runner.Cancel(ctx, ended))

		debounce := &jobs.EnqueueOptions{UniqueKey: "k", Debounce: time.Hour}
		calls := map[string]func() error{
			"Enqueue":       func() error { return errorOf(runner.Enqueue(ctx, chore{}, nil)) },
			"first Enqueue": func() error { return errorOf(unused.Enqueue(ctx, chore{}, nil)) },
			"Debounce":      func() error { return errorOf(runner.Enqueue(ctx, chore{}, debounce)) },
			"EnqueueMany":   func() error { return errorOf(runner.EnqueueMany(ctx, []jobs.Args{chore{}, chore{}}, nil)) },
			"job":           func() error { return errorOf(runner.Get(ctx, id)) },
			"Wait":          func() error { return errorOf(runner.Wait(ctx, ended)) },
			"Cancel":        func() error { return runner.Cancel(ctx, id) },
			"PauseQueue":    func() error { return runner.PauseQueue(ctx, "other", true) },
			"Set":           func() error { return values.Set(ctx, "k", nil, time.Hour) },
			"Add":           func() error { return errorOf(values.Add(ctx, "new", nil, time.Hour)) },
			"sessions":      func() error { return errorOf(values.Sessions().AllCtx(ctx)) },
			"Secret":        func() error { return errorOf(values.Secret(ctx, "s", 32)) },
			"WriteFile":     func() error { return errorOf(files.WriteFile(ctx, "f", []byte("x"), nil)) },
			"Exists":        func() error { return errorOf(files.Exists(ctx, "f")) },
			"Owner":         func() error { return errorOf(mutex.Owner(ctx)) },
			"TryLock":       func() error { return errorOf(mutex.TryLock(ctx)) },
			"cache":         func() error { return errorOf(ones.Get(ctx, "k")) },
		}

		release := takeAll(t, app)
		var all sync.WaitGroup
		for name, call := range calls {
			all.Go(func() {
				err := call()
				assert.ErrorContains(t, err, "the connection pool is full, and no connection has come free", name)
				assert.ErrorContains(t, err, "EnqueueTx", name)
				assert.NotErrorIs(t, err, jobs.ErrUnknownOutcome, name)
			})
		}
		all.Go(func() { assert.ErrorContains(t, box.Flush(ctx), "the connection pool is full") })
		all.Go(func() {
			mutex := must(app.Mutex("checked", nil))
			assert.Error(t, errorOf(mutex.TryLock(ctx)))
			assert.ErrorContains(t, mutex.Check(ctx), "the connection pool is full, and no connection has come free")
		})
		all.Go(func() {
			lock, err := must(app.Mutex("waits", nil)).Lock(ctx)
			if !connbudget.HasBackground(app.DB()) {
				assert.True(t, connbudget.IsFrozen(err), "Lock returns %v", err)
			} else if assert.NoError(t, err) {
				assert.NoError(t, lock.Unlock(ctx))
			}
		})
		all.Wait()

		release()
		delete(calls, "TryLock")
		for name, call := range calls {
			require.NoError(t, call(), name)
		}
	})
}

func TestPartOnARoutersMasterFailsOnAFrozenPool(t *testing.T) {
	t.Parallel()
	ctx := timing.Context(t)
	driver, dsn := lab.MySQL(t)
	master := newRouter(t, dbrouter.Config{DriverName: driver, DataSource: dsn, MaxOpenConns: 4}).Master()
	runner := must(jobs.New(jobs.Config{DB: master}))
	must(runner.Enqueue(ctx, chore{}, nil))

	for range 4 {
		defer must(master.BeginTx(ctx, nil)).Rollback()
	}
	require.ErrorContains(t, errorOf(runner.Enqueue(ctx, chore{}, nil)), "EnqueueTx")
}

// runChores runs n jobs that have one attempt each, and returns how many have ended in each state.
func runChores(t *testing.T, app *ha.App, n int, work func(context.Context) error) map[string]int {
	ctx := timing.Context(t)
	runner := must(app.Jobs(nil))
	worker := func(ctx context.Context, _ *jobs.Job[chore]) error { return work(ctx) }
	require.NoError(t, jobs.AddWorker(runner, worker, &jobs.WorkerOptions{MaxAttempts: 1}))

	var ids []int64
	for range n {
		ids = append(ids, must(runner.Enqueue(ctx, chore{}, nil)))
	}
	stretch.Timeouts(app.Node(), runner)
	run(t, app, nil, noDelay)

	// This Runner reads the results through the background pool.
	reader := must(jobs.New(jobs.Config{DB: connbudget.BackgroundOf(app.DB())}))
	states := map[string]int{}
	for _, id := range ids {
		info, err := reader.Wait(ctx, id)
		for connbudget.IsFrozen(err) { // SQLite has no background pool.
			info, err = reader.Wait(ctx, id)
		}
		states[info.State]++
	}
	return states
}

// The first jobs freeze the pool, and the rest of the backlog would freeze it again and again.
func TestBacklogOfJobsThatFreezeThePoolSucceeds(t *testing.T) {
	onEachPool(t, func(t *testing.T, app *ha.App) {
		const backlog = 12
		states := runChores(t, app, backlog, func(ctx context.Context) error {
			conn, err := app.DB().Conn(ctx)
			if err != nil {
				return err
			}
			defer conn.Close()
			if _, err := conn.ExecContext(ctx, "SELECT 1"); err != nil {
				return err
			}

			time.Sleep(500 * time.Millisecond) // lets the other jobs take the remaining connections
			return app.Values().Set(ctx, "k", nil, time.Hour)
		})
		require.Equal(t, map[string]int{jobs.StateSucceeded: backlog}, states)
		require.NoError(t, app.DB().PingContext(timing.Context(t)))
	})
}

// The pool is free again when the worker returns, and the worker's error wraps nothing.
func TestJobKeepsItsAttemptIfOthersHoldThePool(t *testing.T) {
	t.Parallel()
	driver, dsn := lab.Database(t)
	app := connect(t, driver, dsn, nil)
	app.DB().SetMaxOpenConns(4)

	var runs atomic.Int32
	states := runChores(t, app, 1, func(ctx context.Context) error {
		if runs.Add(1) == 1 {
			defer takeAll(t, app)()
		}
		if err := app.Values().Set(ctx, "k", nil, time.Hour); err != nil {
			return errors.New(err.Error())
		}
		return nil
	})
	require.Equal(t, map[string]int{jobs.StateSucceeded: 1}, states)
	require.EqualValues(t, 2, runs.Load())
}

func TestSecretWaitsOnceForAFrozenPool(t *testing.T) {
	t.Parallel()
	driver, dsn := lab.Database(t)
	app := connect(t, driver, dsn, nil)
	app.DB().SetMaxOpenConns(4)
	values := app.Values()
	takeAll(t, app)

	var failures freezeCounter
	_, err := values.Secret(connbudget.WithFreezeObserver(timing.Context(t), &failures), "s", 32)
	require.ErrorContains(t, err, "the connection pool is full")
	require.LessOrEqual(t, failures.Load(), int32(1))
}

type freezeCounter struct{ atomic.Int32 }

func (c *freezeCounter) ObserveFreeze(*connbudget.FrozenError) { c.Add(1) }

func TestLimiterNamesAFullPool(t *testing.T) {
	onEachPool(t, func(t *testing.T, app *ha.App) {
		ctx := timing.Context(t)
		limiter := must(app.Limiter(ctx, nil))
		limit := ratelimit.Limit{Key: "k", Max: 5, Interval: time.Minute}
		takeAll(t, app)

		_, err := limiter.Attempt(ctx, func() bool { return true }, limit)
		require.ErrorContains(t, err, "the connection pool is full")
		require.ErrorContains(t, limiter.Reset(ctx, limit), "the connection pool is full")
	})
}

// The call waits at the end of a queue that takes 12 s, and that database/sql does not see.
func TestCallOutwaitsTheQueueOfAPgxpool(t *testing.T) {
	t.Parallel()
	ctx := timing.Context(t)
	app, pool := openPgxpool(t, 4)
	release := takeAll(t, app)

	var queue sync.WaitGroup
	defer queue.Wait()
	for range 48 {
		queue.Go(func() { assert.NoError(t, errorOf(pool.Exec(ctx, "SELECT pg_sleep(1)"))) })
	}
	release()
	timing.Eventually(t, func() bool { return pool.Stat().AcquiredConns() == 4 })
	require.NoError(t, app.Values().Set(ctx, "k", nil, time.Hour))
}

// The backlog keeps the pool full for 12 s. Only one of its jobs calls the library.
func TestBacklogOnABusyPoolLosesNoAttempt(t *testing.T) {
	test := func(t *testing.T, app *ha.App) {
		const backlog = 50
		var started atomic.Int32
		states := runChores(t, app, backlog, func(ctx context.Context) error {
			if started.Add(1) == backlog {
				return app.Values().Set(ctx, "k", nil, time.Hour)
			}

			conn, err := app.DB().Conn(ctx)
			if err != nil {
				return err
			}
			defer conn.Close()
			_, err = conn.ExecContext(ctx, "SELECT 1")
			time.Sleep(time.Second)
			return err
		})
		require.Equal(t, map[string]int{jobs.StateSucceeded: backlog}, states)
		require.EqualValues(t, backlog, started.Load())
	}

	t.Parallel()
	t.Run("near", func(t *testing.T) { onEachPool(t, test) })
	t.Run("20 ms away", func(t *testing.T) {
		t.Parallel()
		driver, dsn := lab.Database(t)
		port := regexp.MustCompile(`port=(\d+)`).FindStringSubmatch(dsn)
		link := must(faultnet.ListenProxy("127.0.0.1:" + port[1]))
		t.Cleanup(link.Close)
		link.SetDelay(10 * time.Millisecond)

		far := strings.Replace(dsn, port[0], "port="+strings.TrimPrefix(link.Addr(), "127.0.0.1:"), 1)
		app := connect(t, driver, far, nil)
		app.DB().SetMaxOpenConns(4)
		test(t, app)
	})
}
