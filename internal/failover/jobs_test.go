package failover

import (
	"database/sql"
	"log/slog"
	"testing"
	"time"

	"github.com/jmoiron/sqlx"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines"
	"github.com/nines-go/nines/dbrouter"
	"github.com/nines-go/nines/internal/lab"
	"github.com/nines-go/nines/internal/stretch"
	"github.com/nines-go/nines/internal/timing"
	"github.com/nines-go/nines/jobs"
)

// openRouter returns a router that learns of a failure only from a statement.
func openRouter(t *testing.T, driver, dsn string, pooler bool) *dbrouter.Router {
	cfg := dbrouter.Config{DriverName: driver, DataSource: dsn, Pooler: pooler, MasterWait: time.Hour,
		MonitorInterval: time.Hour, Logger: slog.New(slog.DiscardHandler)}
	stretch.Timeouts(&cfg)
	router, err := dbrouter.Open(t.Context(), cfg)
	require.NoError(t, err)
	t.Cleanup(func() { router.Close() })
	return router
}

// writesOn returns writes that each consist of one statement, and change a row.
func writesOn(t *testing.T, db jobs.DB) map[string]func() error {
	ctx := t.Context()
	r, err := jobs.New(jobs.Config{DB: db})
	require.NoError(t, err)
	stretch.Timeouts(r)
	require.NoError(t, r.Migrate(ctx))
	require.NoError(t, r.SetSchedule(ctx, t.Name(), jobs.Every(time.Hour), task{}, nil))
	return map[string]func() error{
		"SetSchedule":   func() error { return r.SetSchedule(ctx, t.Name(), jobs.Every(time.Minute), task{}, nil) },
		"PauseSchedule": func() error { return r.PauseSchedule(ctx, t.Name(), true) },
		"SetTenantRateLimit": func() error {
			return r.SetTenantRateLimit(ctx, t.Name(), jobs.RateLimit{Max: 1, Interval: time.Minute})
		},
		"Enqueue": func() error { _, err := r.Enqueue(ctx, task{}, nil); return err },
		"RunNow":  func() error { return r.RunNow(ctx, t.Name()) },
	}
}

func TestWritesOfJobsWaitForAWritableMaster(t *testing.T) {
	t.Parallel()
	c := lab.Postgres(t, 0)
	for _, driver := range []string{"postgres", "pgx"} {
		for _, handle := range []string{"Master", "WrapDB"} {
			for _, name := range []string{"SetSchedule", "PauseSchedule", "SetTenantRateLimit", "Enqueue", "RunNow"} {
				t.Run(driver+"-"+handle+"-"+name, func(t *testing.T) {
					router := openRouter(t, driver, c.DSN(0), false)
					var db jobs.DB = router.Master()
					if handle == "WrapDB" {
						db = must(nines.WrapDB(t.Context(), router.Master().DB()))
					}
					write := writesOn(t, db)[name]
					c.SetReadOnly(0, true)
					done := make(chan error, 1)
					go func() { done <- write() }()
					timing.Eventually(t, func() bool { return len(done) > 0 || router.Check(t.Context()) != nil })
					c.SetReadOnly(0, false)
					assert.NoError(t, <-done)
				})
			}
		}
	}
}

// PgBouncer reports the loss of its server with an SQLSTATE, which is not a response to the write.
func TestServerLostBehindPgBouncerIsAnUnknownOutcome(t *testing.T) {
	t.Parallel()
	c := lab.Postgres(t, 0)
	dsn := lab.PgBouncer(t, c).DSN(0)
	direct := sqlx.MustOpen("postgres", c.DSN(0))
	defer direct.Close()
	// A commit that waits for a standby is already durable.
	standby := func(name string) {
		c.Exec(0, "ALTER SYSTEM SET synchronous_commit = on")
		c.Exec(0, "ALTER SYSTEM SET synchronous_standby_names = '"+name+"'")
		c.Exec(0, "SELECT pg_reload_conf()")
		c.Exec(0, "CHECKPOINT") // The checkpointer publishes the setting.
		c.Exec(0, "CHECKPOINT")
	}
	pgx := dsn + " default_query_exec_mode=exec"
	pool := sqlx.MustOpen("pgx", pgx)
	defer pool.Close()
	for name, db := range map[string]jobs.DB{"pool": pool, "router": openRouter(t, "pgx", pgx, true).Master()} {
		t.Run(name, func(t *testing.T) {
			writes := writesOn(t, db)
			standby("absent")
			defer standby("")
			count := func() (n int) {
				require.NoError(t, direct.Get(&n, "SELECT count(*) FROM nines_jobs"))
				return n
			}
			before := count()
			for name, write := range writes {
				done := make(chan error, 1)
				go func() { done <- write() }()
				timing.Eventually(t, func() bool {
					err := direct.Get(new(bool), "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'")
					if err != sql.ErrNoRows {
						require.NoError(t, err)
					}
					return len(done) > 0
				})
				if err := <-done; err != nil { // A write that is safe to repeat may succeed.
					assert.ErrorIs(t, err, jobs.ErrUnknownOutcome, name)
				}
			}
			require.Equal(t, before+2, count(), "the jobs were committed")
		})
	}
}
