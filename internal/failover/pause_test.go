package failover

import (
	"context"
	"database/sql"
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/dbrouter"
	"github.com/nines-go/nines/internal/lab"
	"github.com/nines-go/nines/internal/stretch"
	"github.com/nines-go/nines/internal/timing"
)

// openUnstretched opens a router whose probes time out as in production.
func openUnstretched(t *testing.T, cfg dbrouter.Config) *dbrouter.Router {
	cfg.Logger = slog.New(slog.DiscardHandler)
	r, err := dbrouter.Open(t.Context(), cfg)
	require.NoError(t, err)
	t.Cleanup(func() { r.Close() })
	return r
}

func awaitHealth(t *testing.T, r *dbrouter.Router, source int, healthy bool) {
	t.Helper()
	timing.Eventually(t, func() bool { return r.Stats().Sources[source].Healthy == healthy })
}

func eachPostgresDriver(t *testing.T, fn func(t *testing.T, driver, settings string)) {
	t.Parallel()
	for driver, settings := range (scene{}).dataSources() {
		t.Run(driver, func(t *testing.T) {
			t.Parallel()
			fn(t, driver, settings)
		})
	}
}

func countClients(t *testing.T, console *sql.DB) (n int) {
	rows, err := console.Query("SHOW CLIENTS")
	require.NoError(t, err)
	for rows.Next() {
		n++
	}
	require.NoError(t, rows.Err())
	return n
}

func TestProbesDoNotFillAPausedPooler(t *testing.T) {
	pause := 10 * time.Second
	if timing.Long() {
		pause = 2 * time.Minute
	}
	eachPostgresDriver(t, func(t *testing.T, driver, settings string) {
		const sources = 2
		c := lab.Postgres(t, 1)
		c.Exec(0, sceneTable)
		b, console := poolerWithConsole(t, c)
		r := openUnstretched(t, dbrouter.Config{DriverName: driver, Pooler: true, FollowMaster: true,
			DataSource: b.DSN(0) + settings, DataSourceReplicas: []string{b.DSN(1) + settings}})
		awaitHealth(t, r, 1, true)

		before := countClients(t, console)
		execAll(t, console, "PAUSE")
		added := 0
		for range pause / time.Second {
			<-time.After(time.Second)
			added = max(added, countClients(t, console)-before)
		}
		require.LessOrEqual(t, added, 3*sources)
		awaitHealth(t, r, 0, false)

		execAll(t, console, "RESUME")
		resumed := time.Now()
		execAll(t, r.DB(), insertRow)
		delay := time.Since(resumed)
		if timing.Long() {
			require.Less(t, delay, 2*time.Second)
		}
		awaitHealth(t, r, 0, true)
		awaitHealth(t, r, 1, true)
		t.Logf("%d clients more; a write after %v, and healthy after %v", added, delay, time.Since(resumed))
	})
}

// The pooler is lost while a probe waits in its queue, and the name moves to another.
func TestPausedPoolerIsReplaced(t *testing.T) {
	eachPostgresDriver(t, func(t *testing.T, driver, settings string) {
		c := ownPostgres(t)
		first, console := poolerWithConsole(t, c)
		second := lab.PgBouncer(t, c)
		s := scene{dsn: first.DSN(0)}
		name := s.addProxy(t)
		r := openUnstretched(t, dbrouter.Config{DriverName: driver, Pooler: true, DataSource: s.dsn + settings})

		execAll(t, console, "PAUSE")
		awaitHealth(t, r, 0, false)
		name.SetTarget(second.Addr())
		name.Silence()
		awaitHealth(t, r, 0, true)
	})
}

func TestReplicaStallSparesIdleTransactions(t *testing.T) {
	eachPostgresDriver(t, func(t *testing.T, driver, _ string) {
		c := lab.Postgres(t, 1)
		r := openUnstretched(t, dbrouter.Config{DriverName: driver, QueryTimeout: -1,
			DataSource: c.DSN(0), DataSourceReplicas: []string{c.DSN(1)}})
		ctx := timing.Context(t)
		query := func(tx *sql.Tx) error { return tx.QueryRowContext(ctx, "SELECT 1").Scan(new(int)) }
		viaHandle := func(ctx context.Context) (*sql.Tx, error) { return r.Reports().DB().BeginTx(ctx, nil) }
		viaReader := func(ctx context.Context) (*sql.Tx, error) {
			tx, err := r.Reports().BeginReadx(ctx)
			if err != nil {
				return nil, err
			}
			return tx.Tx, nil
		}

		var idle, inFlight, late, lateCommit []*sql.Tx
		for _, group := range []*[]*sql.Tx{&idle, &inFlight, &late, &lateCommit} {
			for _, begin := range []func(context.Context) (*sql.Tx, error){viaHandle, viaReader} {
				timing.EventuallySucceeds(t, func() error {
					tx, err := begin(ctx)
					if err == nil {
						*group = append(*group, tx)
					}
					return err
				})
			}
		}

		c.Pause(1)
		defer c.Resume(1)
		committed := make(chan error, 1)
		go func() { committed <- inFlight[1].Commit() }()
		require.Error(t, query(inFlight[0]))
		require.Error(t, <-committed)
		awaitHealth(t, r, 1, false)
		for i := range late {
			require.Error(t, query(late[i]))
			require.Error(t, lateCommit[i].Commit())
		}
		require.NoError(t, ctx.Err(), "a call ran to the test's deadline")

		c.Resume(1)
		awaitHealth(t, r, 1, true)
		stretch.Timeouts(r)
		for _, tx := range idle {
			require.NoError(t, query(tx))
			require.NoError(t, tx.Commit())
		}
	})
}
