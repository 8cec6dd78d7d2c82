package dbrouter_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jmoiron/sqlx"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/dbrouter"
	"github.com/nines-go/nines/dbrouter/dbroutertest"
	"github.com/nines-go/nines/internal/connbudget"
	"github.com/nines-go/nines/internal/timing"
)

// readThrough runs a query through a handle of simulated servers.
func readThrough(ctx context.Context, t *testing.T, db *sql.DB, query string) (s served) {
	t.Helper()
	assert.NoError(t, db.QueryRowContext(ctx, query).Scan(&s.Server, &s.Writes))
	return s
}

// Router.DB sees a write that was made in any way, and returns to a replica that has it.
func testOwnWrites(t *testing.T, s *setup) {
	s.Exec(0, "CREATE TABLE mine (n int)")
	s.Replayed()
	cfg := s.config()
	cfg.DataSourceReplicas = cfg.DataSourceReplicas[:rounds(1, s.Len()-1)]
	r, ctx := open(t, cfg), t.Context()
	db := r.DB()
	const add = "INSERT INTO mine VALUES (1)"
	inTx := func(tx *sql.Tx, err error) error {
		require.NoError(t, err)
		_, err = tx.Exec(add)
		require.NoError(t, err)
		return tx.Commit()
	}
	writes := map[string]func() error{
		"Exec":           func() error { _, err := db.Exec(add); return err },
		"Master.Exec":    func() error { _, err := r.Master().ExecContext(ctx, add); return err },
		"transaction":    func() error { return inTx(db.Begin()) },
		"Master.BeginTx": func() error { return inTx(r.Master().BeginTx(ctx, nil)) },
		"RunTx": func() error {
			return r.RunTx(ctx, nil, func(tx *sqlx.Tx) error { _, err := tx.Exec(add); return err })
		},
		"session": func() error {
			ctx, _ := dbrouter.WithSession(ctx)
			_, err := db.ExecContext(ctx, add)
			return err
		},
		"prepared": func() error {
			st, err := db.Prepare(add)
			require.NoError(t, err)
			defer st.Close()
			_, err = st.Exec()
			return err
		},
		"query": func() error {
			rows, err := r.Replica().QueryContext(ctx, add)
			require.NoError(t, err)
			return rows.Close()
		},
		"Raw": func() error {
			conn, err := r.Master().Conn(ctx)
			require.NoError(t, err)
			t.Cleanup(func() { conn.Close() })
			return dbrouter.Raw(ctx, conn, func(c any) error {
				_, err := c.(driver.ExecerContext).ExecContext(ctx, add, nil)
				return err
			})
		},
	}
	if s.pooler { // It keeps a client on one server session only within a transaction.
		writes["prepared"] = func() error {
			return r.RunTx(ctx, nil, func(tx *sqlx.Tx) error {
				st, err := tx.Prepare(add)
				require.NoError(t, err)
				defer st.Close()
				_, err = st.Exec()
				return err
			})
		}
	}
	count := func() (n, server int) {
		require.NoError(t, db.QueryRow("SELECT count(*), "+s.port+" FROM mine").Scan(&n, &server))
		return n, s.at(server)
	}
	replay := func(set func(int)) {
		for i := range cfg.DataSourceReplicas {
			set(i + 1)
		}
	}
	want := 0
	for name, write := range writes {
		replay(s.PauseReplay)
		require.NoError(t, write(), name)
		want++
		n, _ := count()
		replay(s.ResumeReplay)
		require.Equal(t, want, n, name)
		timing.Eventually(t, func() bool {
			n, server := count()
			require.Equal(t, want, n, name)
			return server > 0
		}, "a replica serves reads again")
	}
}

// If the master is lost before it has reported its position, a replica that lacks what another one
// has serves no read.
func testOwnWritesWithoutMaster(t *testing.T, s *setup) {
	if s.pooler {
		t.Skip("the proxy would bypass the pooler")
	}
	s.Exec(0, "CREATE TABLE lasts (n int)")
	s.Replayed()
	cfg, network := s.config(), newProxy(t, "127.0.0.1:0", s.Addr(0))
	cfg.DataSource, cfg.MonitorInterval, cfg.MasterWait = s.through(0, network.Addr()), time.Hour, -1
	r, second := open(t, cfg), s.direct(t, 2)
	s.PauseReplay(1)
	defer s.ResumeReplay(1)
	_, err := r.Master().ExecContext(t.Context(), "INSERT INTO lasts VALUES (1)")
	require.NoError(t, err)
	network.Close()
	timing.Eventually(t, func() bool { return second.QueryRow("SELECT n FROM lasts").Scan(new(int)) == nil }, "one replica has the write")
	for range 4 {
		require.NoError(t, r.DB().QueryRow("SELECT n FROM lasts").Scan(new(int)))
	}
}

func TestOwnWritesFromBeforeTheFirstReplica(t *testing.T) {
	fake(t, 1, func(cfg *dbrouter.Config) { cfg.DataSourceReplicas = nil }, func(t *testing.T, c *dbroutertest.Cluster, r *dbrouter.Router) {
		c.Server(1).PauseReplay()
		require.NoError(t, write(t.Context(), r))
		cfg := c.Config()
		cfg.Logger = quiet()
		require.NoError(t, r.Reconfigure(t.Context(), cfg))
		require.Equal(t, served{0, 1}, readThrough(t.Context(), t, r.DB(), "SELECT 1"))
	})
}

func TestOwnWritesApplyOnlyToRouterDB(t *testing.T) {
	fake(t, 2, nil, func(t *testing.T, c *dbroutertest.Cluster, r *dbrouter.Router) {
		ctx := t.Context()
		c.Server(1).PauseReplay()
		require.NoError(t, write(ctx, r))
		for range 4 {
			require.Equal(t, served{2, 1}, readThrough(ctx, t, r.DB(), "SELECT 1"))
		}
		c.Server(2).Kill()
		require.Equal(t, served{0, 1}, readThrough(ctx, t, r.DB(), "SELECT 1"), "a retry keeps the requirement")
		require.Equal(t, served{0, 1}, readThrough(dbrouter.UseSearch(ctx), t, r.DB(), "SELECT 1"))
		began := time.Now()
		require.Equal(t, served{0, 1}, readThrough(ctx, t, r.DB(), "SELECT 1"))
		require.Zero(t, time.Since(began), "a replica that is known to be behind is not waited for")

		session, _ := dbrouter.WithSession(ctx)
		require.Equal(t, served{1, 0}, readThrough(session, t, r.DB(), "SELECT 1"))
		require.Equal(t, served{1, 0}, readThrough(dbrouter.Stale(ctx, time.Minute), t, r.DB(), "SELECT 1"))
		require.Equal(t, served{1, 0}, readThrough(ctx, t, r.Replica().DB(), "SELECT 1"))
		require.Equal(t, served{1, 0}, readThrough(ctx, t, r.Search().DB(), "SELECT 1"))
	})
}

func TestHousekeepingIsNoWriteOfTheProgram(t *testing.T) {
	fake(t, 1, nil, func(t *testing.T, c *dbroutertest.Cluster, r *dbrouter.Router) {
		c.Server(1).PauseReplay()
		ctx := connbudget.Housekeeping(t.Context())
		require.NoError(t, write(ctx, r))
		tx, err := r.Master().BeginTx(ctx, nil)
		require.NoError(t, err)
		require.NoError(t, tx.Commit())
		require.Equal(t, served{1, 0}, readThrough(t.Context(), t, r.DB(), "SELECT 1"))
	})
}

func TestNewRouterSeesTheWritesOfTheProcess(t *testing.T) {
	fake(t, 1, nil, func(t *testing.T, c *dbroutertest.Cluster, r *dbrouter.Router) {
		c.Server(1).PauseReplay()
		require.NoError(t, write(t.Context(), r))
		cfg := c.Config()
		cfg.Logger = quiet()
		second, err := dbrouter.Open(t.Context(), cfg)
		require.NoError(t, err)
		defer second.Close()
		require.Equal(t, served{0, 1}, readThrough(t.Context(), t, second.DB(), "SELECT 1"))
	})
}

func TestConcurrentReadsShareThePositionQuery(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		release, probes := make(chan struct{}), 0
		note, await := dbrouter.WriteMarks(func() { probes++; <-release })
		for want := 1; want <= 2; want++ {
			note()
			go func() { time.Sleep(time.Second); release <- struct{}{} }()
			together(func(int) { assert.NoError(t, await(t.Context())) })
			require.Equal(t, want, probes)
		}
	})
}

// The loss of the master right after a write stops reads only if the replica is known to lack it.
func TestOwnWritesWhileTheMasterIsDown(t *testing.T) {
	for _, paused := range []bool{false, true} {
		t.Run(fmt.Sprint("paused=", paused), func(t *testing.T) {
			fake(t, 1, nil, func(t *testing.T, c *dbroutertest.Cluster, r *dbrouter.Router) {
				if paused {
					c.Server(1).PauseReplay()
				}
				require.NoError(t, write(t.Context(), r))
				c.Server(0).Kill()
				if paused {
					require.Error(t, r.DB().QueryRow("SELECT 1").Err())
					c.Server(1).ResumeReplay()
					time.Sleep(2 * time.Second)
				}
				require.Equal(t, served{1, 1}, readThrough(t.Context(), t, r.DB(), "SELECT 1"))
			})
		})
	}
}

func TestOpenWithoutMaster(t *testing.T) {
	for name, outage := range map[string]func(*dbroutertest.Server){"dead": (*dbroutertest.Server).Kill, "frozen": (*dbroutertest.Server).Hang} {
		for _, follow := range []bool{false, true} {
			t.Run(fmt.Sprint(name, " follow=", follow), func(t *testing.T) {
				fake(t, 1, nil, func(t *testing.T, c *dbroutertest.Cluster, old *dbrouter.Router) {
					ctx, session := dbrouter.WithSession(t.Context())
					require.NoError(t, write(ctx, old))
					token, err := session.Token(ctx)
					require.NoError(t, err)
					outage(c.Server(0))

					cfg := c.Config()
					cfg.OpenWithoutMaster, cfg.FollowMaster, cfg.ConfirmCommits, cfg.Logger = true, follow, true, quiet()
					began := time.Now()
					r, err := dbrouter.Open(t.Context(), cfg)
					require.NoError(t, err)
					defer r.Close()
					require.LessOrEqual(t, time.Since(began), 4*time.Second)
					require.ErrorContains(t, r.Check(ctx), "master")
					require.Equal(t, served{1, 1}, readThrough(t.Context(), t, r.DB(), "SELECT 1"))
					require.Equal(t, served{1, 1}, readThrough(dbrouter.WithToken(t.Context(), token), t, r.DB(), "SELECT 1"))

					if follow {
						c.Server(1).Promote()
					} else {
						c.Server(0).Resume()
						c.Server(0).Start()
					}
					time.Sleep(5 * time.Second)
					require.NoError(t, r.RunTx(t.Context(), nil, func(tx *sqlx.Tx) error {
						_, err := tx.Exec("INSERT INTO a VALUES (1)")
						return err
					}))
					require.Equal(t, 2, readThrough(t.Context(), t, r.DB(), "SELECT 1").Writes)
					if !follow {
						require.NoError(t, r.Check(ctx))
					}
				})
			})
		}
	}
}

func TestDeclaredFunctionsRunOnReplicas(t *testing.T) {
	functions := []string{"ST_Distance", "geo.area"}
	fake(t, 1, func(cfg *dbrouter.Config) { cfg.ReplicaFunctions = functions }, func(t *testing.T, c *dbroutertest.Cluster, r *dbrouter.Router) {
		ctx, safe := t.Context(), dbrouter.ReplicaSafe(t.Context())
		for query, want := range map[string][2]int{ // the server without and with ReplicaSafe
			"SELECT st_distance(a, b)":              {1, 1},
			`SELECT public."st_distance"(a, b)`:     {1, 1},
			"SELECT GEO.area(a)":                    {1, 1},
			"SELECT area(a)":                        {0, 1},
			"SELECT st_distance(a, other(b))":       {0, 1},
			"SELECT * FROM pg_stat_user_tables":     {0, 1},
			"SELECT st_distance(a, b) FOR UPDATE":   {0, 0},
			"SELECT st_distance(nextval('s'), 1)":   {0, 0},
			"SELECT * FROM unnest($1) u(x)":         {1, 1},
			"SELECT DISTINCT ON (a) claim(a)":       {0, 1},
			"SELECT 1 OPERATOR(pg_catalog.+) f(a)":  {0, 1},
			"TABLE unnest(a) WITH ORDINALITY u(x)":  {1, 1},
			"SELECT DISTINCT ON ((a)) nextval('s')": {0, 0},
		} {
			got := [2]int{readThrough(ctx, t, r.DB(), query).Server, readThrough(safe, t, r.DB(), query).Server}
			require.Equal(t, want, got, query)
		}
		cfg := c.Config()
		cfg.Logger = quiet()
		require.NoError(t, r.Reconfigure(ctx, cfg))
		require.Zero(t, readThrough(ctx, t, r.DB(), "SELECT st_distance(a, b)").Server)
		cfg.ReplicaFunctions = []string{"st_*"}
		require.ErrorContains(t, r.Reconfigure(ctx, cfg), "ReplicaFunctions[0]")
	})
}

func TestReportsNeverUseTheMaster(t *testing.T) {
	fake(t, 1, nil, func(t *testing.T, c *dbroutertest.Cluster, r *dbrouter.Router) {
		ctx, reports := t.Context(), r.Reports()
		session, _ := dbrouter.WithSession(ctx)
		c.Server(1).PauseReplay()
		require.NoError(t, write(session, r))
		calls := c.Server(0).Calls()
		refused := func(ctx context.Context, query string) {
			t.Helper()
			require.ErrorIs(t, reports.GetContext(ctx, new(served), query), dbrouter.ErrNoReplica)
			require.ErrorIs(t, reports.QueryRowContext(ctx, query).Err(), dbrouter.ErrNoReplica)
			require.ErrorIs(t, reports.DB().QueryRowContext(ctx, query).Err(), dbrouter.ErrNoReplica)
		}
		refused(session, "SELECT 1")
		refused(dbrouter.UseMaster(ctx), "SELECT 1")
		refused(ctx, "SELECT 1 FOR UPDATE")
		refused(ctx, "INSERT INTO a VALUES (1)")
		require.Equal(t, served{1, 0}, readThrough(dbrouter.Stale(session, time.Minute), t, reports.DB(), "SELECT f()"))

		time.Sleep(time.Minute)
		require.True(t, source(r, 1).Lagging)
		require.Equal(t, served{1, 0}, readThrough(ctx, t, reports.DB(), "SELECT 1"))
		c.Server(1).Fail(&dbroutertest.Error{State: "42P01", Message: "no such table"})
		require.ErrorContains(t, reports.DB().QueryRow("SELECT 1").Err(), "no such table")
		c.Server(1).Kill()
		refused(ctx, "SELECT 1")
		_, err := reports.BeginReadx(ctx)
		require.ErrorIs(t, err, dbrouter.ErrNoReplica)
		require.Equal(t, calls, c.Server(0).Calls())
	})
}
