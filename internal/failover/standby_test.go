package failover

import (
	"database/sql"
	"log/slog"
	"testing"

	"github.com/jmoiron/sqlx"
	"github.com/lib/pq"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/dbrouter"
	"github.com/nines-go/nines/internal/lab"
	"github.com/nines-go/nines/internal/stretch"
	"github.com/nines-go/nines/internal/timing"
	"github.com/nines-go/nines/jobs"
)

// Unlike a read-only primary, a standby refuses some forms of BEGIN.
func TestTransactionsWaitWhileTheMasterIsAStandby(t *testing.T) {
	t.Parallel()
	for name, start := range lab.PostgresClusters() {
		t.Run(name, func(t *testing.T) { testTransactionsOnAStandby(t, start(t, 1)) })
	}
}

func testTransactionsOnAStandby(t *testing.T, c *lab.PostgresCluster) {
	ctx := t.Context()
	// A new Runner would first wait for its tables, so these begin on the primary.
	type movable struct{ *dbrouter.Master }
	dbs, runners := map[string]*movable{}, map[string]*jobs.Runner{}
	for _, driver := range []string{"postgres", "pgx"} {
		dbs[driver] = &movable{openRouter(t, driver, c.DSN(0), false).Master()}
		runners[driver] = newRunner(t, dbs[driver])
	}
	c.Exec(0, "CREATE TABLE writes (n int)")
	c.Replayed()

	insert := func(tx *sqlx.Tx) error { return errorOf(tx.Exec("INSERT INTO writes VALUES (1)")) }
	calls := map[string]func(*dbrouter.Router) error{
		"EnqueueMany": func(router *dbrouter.Router) error {
			driver := router.Master().DriverName()
			dbs[driver].Master = router.Master()
			return errorOf(runners[driver].EnqueueMany(ctx, []jobs.Args{task{}, task{}}, nil))
		},
	}
	for _, level := range []sql.IsolationLevel{sql.LevelDefault, sql.LevelSerializable} {
		opts := &sql.TxOptions{Isolation: level}
		calls["RunTx "+level.String()] = func(r *dbrouter.Router) error { return r.RunTx(ctx, opts, insert) }
		calls["BeginTx "+level.String()] = func(r *dbrouter.Router) error {
			tx, err := r.Master().BeginTxx(ctx, opts)
			if err != nil {
				return err
			}
			defer tx.Rollback()
			if err := insert(tx); err != nil {
				return err
			}
			return tx.Commit()
		}
	}

	results := map[string]chan error{}
	for driver := range dbs {
		for name, call := range calls {
			router, done := openRouter(t, driver, c.DSN(1), false), make(chan error, 1)
			results[driver+" "+name] = done
			go func() { done <- call(router) }()
			timing.Eventually(t, func() bool {
				// The refusal of a statement inside RunTx is not counted. Only pgx gets that far.
				stats := router.Stats()
				return len(done) > 0 || stats.Sources[0].Failed > 0 || driver == "pgx" && !stats.MasterSought.IsZero()
			})
		}
	}
	t.Run("without a next master", func(t *testing.T) { testRefusedBegin(t, c) })
	c.Promote(1)
	for name, done := range results {
		assert.NoError(t, <-done, name)
	}
	master := openRouter(t, "postgres", c.DSN(1), false).Master()
	var writes int
	require.NoError(t, master.GetContext(ctx, &writes, "SELECT count(*) FROM writes"))
	assert.Equal(t, 8, writes)
	assert.Equal(t, 4, countJobs(t, master))
}

// Programs recognize a standby by the error that lib/pq returns for BEGIN.
func testRefusedBegin(t *testing.T, c *lab.PostgresCluster) {
	ctx := t.Context()
	open := func(i int) *dbrouter.Router {
		cfg := dbrouter.Config{DriverName: "postgres", DataSource: c.DSN(i), MasterWait: -1,
			Logger: slog.New(slog.DiscardHandler)}
		stretch.Timeouts(&cfg)
		router, err := dbrouter.Open(ctx, cfg)
		require.NoError(t, err)
		t.Cleanup(func() { router.Close() })
		return router
	}
	refused := func(err error) {
		t.Helper()
		require.IsType(t, &pq.Error{}, err)
		assert.EqualValues(t, "0A000", err.(*pq.Error).Code)
	}
	refused(errorOf(open(1).Master().BeginTx(ctx, nil)))

	// The primary refuses this setting with the same code, in the same routine.
	primary := open(0)
	refused(errorOf(primary.Master().ExecContext(ctx, "SET default_with_oids = true")))
	assert.Zero(t, primary.Stats().Sources[0].Failed)
}
