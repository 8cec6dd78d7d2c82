package ha_test

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/dbrouter"
	"github.com/nines-go/nines/ha"
	"github.com/nines-go/nines/internal/db/connbudget"
	"github.com/nines-go/nines/internal/testrig/faultnet"
	"github.com/nines-go/nines/internal/testrig/lab"
	"github.com/nines-go/nines/internal/testrig/timing"
)

func defaultRouter(*dbrouter.Config) {}

// ports returns the ports of the servers that the program's pool and the background pool reach.
func ports(t *testing.T, app *ha.App) (program, background string) {
	const query = `SELECT current_setting('port')`
	require.NoError(t, app.DB().QueryRowContext(t.Context(), query).Scan(&program))
	require.NoError(t, connbudget.BackgroundOf(app.DB()).QueryRowContext(t.Context(), query).Scan(&background))
	return program, background
}

func TestConnectWithoutRouterOptionsHasNoRouter(t *testing.T) {
	require.Nil(t, connect(t, "sqlite", sqliteFile(t), nil).Router())

	_, err := ha.Open(t.Context(), sqlitePool(t), "test", &ha.Options{Replicas: []string{"host=b"}})
	require.ErrorContains(t, err, "only Connect opens routers")
}

func TestConnectOpensRoutersOnEachDriver(t *testing.T) {
	test := func(t *testing.T, driver, dsn string) {
		app := connect(t, driver, dsn, &ha.Options{Router: defaultRouter})
		require.NotPanics(t, func() { app.Router().Middleware(own) }, "it has a key for tokens")
		require.NoError(t, app.Values().Set(t.Context(), "key", nil, 0))
		if driver != "sqlite" {
			require.Equal(t, 10, connbudget.Limit(app.DB()))
			require.Equal(t, 12, connbudget.Limit(connbudget.BackgroundOf(app.DB())))
		}

		require.NoError(t, app.Close())
		require.Error(t, app.Router().DB().Ping())
		require.Error(t, connbudget.BackgroundOf(app.DB()).QueryRowContext(t.Context(), "SELECT 1").Scan(new(int)))
	}
	test(t, "sqlite", sqliteFile(t))
	onEachDriver(t, test)
}

func TestConnectReadsFromReplicasAndSharesTokens(t *testing.T) {
	t.Parallel()
	servers := lab.Postgres(t, 1)
	servers.Exec(0, `CREATE TABLE notes (n int)`)
	opts := &ha.Options{Replicas: []string{servers.DSN(1)}, Router: func(cfg *dbrouter.Config) {
		cfg.MaxLag = dbrouter.Lag{Bytes: -1, Time: time.Hour}
	}}
	first := connect(t, "postgres", servers.DSN(0), opts)
	second := connect(t, "postgres", servers.DSN(0), opts)

	// read reports what a request with the cookies sees on the second node.
	read := func(cookies []*http.Cookie) (notes int, onReplica bool) {
		r := httptest.NewRequest("GET", "/", nil)
		for _, c := range cookies {
			r.AddCookie(c)
		}
		second.Router().Middleware(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			const query = `SELECT count(*), pg_is_in_recovery() FROM notes`
			require.NoError(t, second.Router().DB().QueryRowContext(dbrouter.ReplicaSafe(r.Context()), query).Scan(&notes, &onReplica))
		})).ServeHTTP(httptest.NewRecorder(), r)
		return notes, onReplica
	}
	write := func() []*http.Cookie {
		w := httptest.NewRecorder()
		first.Router().Middleware(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			must(first.Router().DB().ExecContext(r.Context(), `INSERT INTO notes VALUES (1)`))
			w.WriteHeader(http.StatusOK)
		})).ServeHTTP(w, httptest.NewRequest("POST", "/", nil))
		return w.Result().Cookies()
	}

	// A token with another key would send the read to the master.
	cookies := write()
	require.NotEmpty(t, cookies)
	servers.Replayed()
	timing.Eventually(t, func() bool { _, onReplica := read(cookies); return onReplica }, "the replica serves the session")

	servers.PauseReplay(1)
	notes, onReplica := read(write())
	require.Equal(t, 2, notes)
	require.False(t, onReplica)
}

func TestReconfigureAndRecycleReachBothRouters(t *testing.T) {
	t.Parallel()
	ctx := timing.Context(t)
	servers := lab.Postgres(t, 1)
	app := connect(t, "pgx", servers.DSN(0), &ha.Options{Router: defaultRouter})
	before, _ := ports(t, app)

	session := func() (pid int) {
		require.NoError(t, connbudget.BackgroundOf(app.DB()).QueryRowContext(ctx, `SELECT pg_backend_pid()`).Scan(&pid))
		return pid
	}
	old := session()
	require.NoError(t, app.Router().Recycle(ctx))
	require.NotEqual(t, old, session())

	require.Error(t, app.Router().Reconfigure(ctx, dbrouter.Config{DriverName: "pgx"}))
	program, background := ports(t, app)
	require.Equal(t, []string{before, before}, []string{program, background})

	servers.Replayed()
	servers.Promote(1)
	require.NoError(t, app.Router().Reconfigure(ctx, dbrouter.Config{DriverName: "pgx", DataSource: servers.DSN(1)}))
	program, background = ports(t, app)
	require.NotEqual(t, before, program)
	require.Equal(t, program, background)
	require.Equal(t, 10, connbudget.Limit(app.DB()))
	require.Equal(t, 12, connbudget.Limit(connbudget.BackgroundOf(app.DB())))
	require.NotPanics(t, func() { app.Router().Middleware(own) }, "it keeps the key for tokens")
}

func TestReconfigureKeepsTheLimitOfOptionsRouter(t *testing.T) {
	t.Parallel()
	driver, dsn := lab.Database(t)
	app := connect(t, driver, dsn, &ha.Options{Router: func(cfg *dbrouter.Config) { cfg.MaxOpenConns = 40 }})

	for _, c := range []struct{ set, want int }{{0, 40}, {20, 20}} {
		cfg := dbrouter.Config{DriverName: driver, DataSource: dsn, MaxOpenConns: c.set}
		require.NoError(t, app.Router().Reconfigure(timing.Context(t), cfg))
		require.Equal(t, c.want, connbudget.Limit(app.DB()))
		require.Equal(t, 12, connbudget.Limit(connbudget.BackgroundOf(app.DB())))
	}
}

func TestRoutersTakeTheDataSourceFromTheEnvironment(t *testing.T) {
	server := must(url.Parse(lab.Postgres(t, 0).URL(0)))
	password, _ := server.User.Password()
	t.Setenv("PGHOST", server.Hostname())
	t.Setenv("PGPORT", server.Port())
	t.Setenv("PGUSER", server.User.Username())
	t.Setenv("PGPASSWORD", password)
	t.Setenv("PGDATABASE", server.Path[1:])
	t.Setenv("PGSSLMODE", "disable")
	t.Setenv("PGCONNECT_TIMEOUT", "60") // Connect then adds nothing to the data source.

	for _, driver := range []string{"postgres", "pgx"} {
		program, background := ports(t, connect(t, driver, "", &ha.Options{Router: defaultRouter}))
		require.Equal(t, server.Port(), program)
		require.Equal(t, server.Port(), background)
	}
}

func TestBothRoutersFollowAFailover(t *testing.T) {
	t.Parallel()
	servers := lab.Postgres(t, 1)
	app := connect(t, "postgres", servers.DSN(0), &ha.Options{
		Replicas: []string{servers.DSN(1)},
		Router:   func(cfg *dbrouter.Config) { cfg.FollowMaster, cfg.MasterWait = true, timing.Timeout },
	})
	before, _ := ports(t, app)

	servers.Replayed()
	servers.Kill(0)
	servers.Promote(1)
	timing.Eventually(t, func() bool {
		_, programErr := app.DB().ExecContext(t.Context(), `DELETE FROM nines_kv WHERE 1=0`)
		_, err := connbudget.BackgroundOf(app.DB()).ExecContext(t.Context(), `DELETE FROM nines_kv WHERE 1=0`)
		return programErr == nil && err == nil
	}, "both write to the new master")
	program, background := ports(t, app)
	require.NotEqual(t, before, program)
	require.Equal(t, program, background)
}

func TestRoutersWaitForALateDatabase(t *testing.T) {
	t.Parallel()
	servers := lab.Postgres(t, 0)
	proxy := must(faultnet.ListenProxy(fmt.Sprint("127.0.0.1:", lab.FreePort(t))))
	defer proxy.Close()

	_, port, _ := net.SplitHostPort(proxy.Addr())
	waiting := logWith(func(line []byte) {
		if bytes.Contains(line, []byte("waiting for the database")) {
			proxy.SetTarget(servers.Addr(0))
		}
	})
	opts := &ha.Options{Router: defaultRouter, WaitForDatabase: timing.Timeout, Logger: waiting}
	app, err := ha.Connect(timing.Context(t), "pgx", servers.DSN(0)+" port="+port, "test", opts)
	require.NoError(t, err)
	require.NoError(t, app.Close())
}

func TestConnectNamesTheSettingForAnOldPgBouncer(t *testing.T) {
	t.Parallel()
	bouncer := lab.PgBouncer(t, lab.Postgres(t, 0))
	_, err := ha.Connect(timing.Context(t), "pgx", bouncer.DSN(0), "test", &ha.Options{Logger: logTo(t.Output())})
	require.ErrorContains(t, err, "add default_query_exec_mode=exec to the data source")

	_, err = ha.Connect(timing.Context(t), "pgx", bouncer.DSN(0), "test", &ha.Options{WaitForDatabase: time.Hour})
	require.ErrorContains(t, err, "add default_query_exec_mode=exec to the data source")
	require.NotErrorIs(t, err, context.DeadlineExceeded, "waiting cannot cure that")

	connect(t, "pgx", bouncer.DSN(0)+" default_query_exec_mode=exec", nil)
}
