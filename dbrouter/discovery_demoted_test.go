package dbrouter_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/dbrouter"
	"github.com/nines-go/nines/dbrouter/dbroutertest"
)

// unaware configures a router whose monitor misses a failover, like that of a paused process. It
// has no idle connection whose loss could reveal it either.
func unaware(cfg *dbrouter.Config) {
	cfg.FollowMaster, cfg.MonitorInterval, cfg.MaxIdleConns = true, 1e6*time.Hour, -1
}

func TestMasterThatReturnsAsAReplicaServesNoRead(t *testing.T) {
	for name, get := range map[string]func(context.Context, *dbrouter.Router, *served) error{
		"Master": func(ctx context.Context, r *dbrouter.Router, s *served) error {
			return r.Master().QueryRowxContext(ctx, "SELECT 1").StructScan(s)
		},
		"UseMaster": func(ctx context.Context, r *dbrouter.Router, s *served) error {
			return r.Replica().GetContext(dbrouter.UseMaster(ctx), s, "SELECT 1")
		},
		"transaction": func(ctx context.Context, r *dbrouter.Router, s *served) error {
			tx, err := r.Master().BeginTxx(ctx, &sql.TxOptions{})
			if err != nil {
				return err
			}
			defer tx.Rollback()
			return tx.GetContext(ctx, s, "SELECT 1")
		},
	} {
		t.Run(name, func(t *testing.T) {
			fake(t, 2, unaware, func(t *testing.T, c *dbroutertest.Cluster, r *dbrouter.Router) {
				c.Server(0).Kill()
				c.Server(1).Promote()
				c.Server(1).SlowDials(100 * time.Millisecond)
				c.Server(0).Follow()
				c.Server(0).Start()
				var s served
				require.NoError(t, get(t.Context(), r, &s))
				require.Equal(t, 1, s.Server)
			})
		})
	}
}

func TestReadOnlyMasterWithoutSuccessorServesReads(t *testing.T) {
	fake(t, 2, unaware, func(t *testing.T, c *dbroutertest.Cluster, r *dbrouter.Router) {
		c.Server(0).SetReadOnly(true)
		c.Server(2).Hang()
		defer c.Server(2).Resume()
		for _, limit := range []time.Duration{1100 * time.Millisecond, 0} { // only the first waits
			began := time.Now()
			var s served
			require.NoError(t, r.Master().GetContext(t.Context(), &s, "SELECT 1"))
			require.Zero(t, s.Server)
			require.LessOrEqual(t, time.Since(began), limit)
		}
	})
}

func TestFormerMasterServesNoReadDuringTheSearch(t *testing.T) {
	for _, name := range []string{"after an earlier search", "with a late successor", "during Close"} {
		t.Run(name, func(t *testing.T) {
			fake(t, 2, unaware, func(t *testing.T, c *dbroutertest.Cluster, r *dbrouter.Router) {
				var s served
				if name == "after an earlier search" {
					c.Server(0).SetReadOnly(true)
					require.NoError(t, r.Master().GetContext(t.Context(), &s, "SELECT 1"))
				}
				c.Server(0).Kill()
				c.Server(1).Hang()
				c.Server(1).Promote()
				time.Sleep(100 * time.Millisecond)
				c.Server(0).Follow()
				c.Server(0).Start()
				defer time.AfterFunc(700*time.Millisecond, c.Server(1).Resume).Stop()
				if name == "during Close" {
					time.AfterFunc(50*time.Millisecond, func() { _ = r.Close() })
					require.ErrorIs(t, r.Master().GetContext(t.Context(), &s, "SELECT 1"), dbrouter.ErrClosed)
					return
				}
				require.NoError(t, r.Master().GetContext(t.Context(), &s, "SELECT 1"))
				require.Equal(t, 1, s.Server)
			})
		})
	}
}

func afterMissedFailover(t *testing.T, fn func(*testing.T, *dbrouter.Router)) {
	pooled := func(cfg *dbrouter.Config) {
		unaware(cfg)
		cfg.MaxIdleConns, cfg.ConnMaxLifetime = 4, time.Minute
	}
	fake(t, 2, pooled, func(t *testing.T, c *dbroutertest.Cluster, r *dbrouter.Router) {
		time.Sleep(2 * time.Minute) // The first connections expire.
		c.Server(0).Kill()
		c.Server(1).Promote()
		c.Server(1).SlowDials(100 * time.Millisecond)
		c.Server(0).Follow()
		c.Server(0).Start()
		fn(t, r)
	})
}

func TestRawAfterAPingReadsFromTheSuccessor(t *testing.T) {
	afterMissedFailover(t, func(t *testing.T, r *dbrouter.Router) {
		require.NoError(t, r.Master().PingContext(t.Context()))
		conn, err := r.DB().Conn(t.Context())
		require.NoError(t, err)
		defer conn.Close()
		require.NoError(t, conn.PingContext(t.Context()))
		row := make([]driver.Value, 2)
		require.NoError(t, dbrouter.Raw(t.Context(), conn, func(c any) error {
			rows, err := c.(driver.QueryerContext).QueryContext(t.Context(), "SELECT 1", nil)
			if err != nil {
				return err
			}
			defer rows.Close()
			return rows.Next(row)
		}))
		require.EqualValues(t, 1, row[0])
	})
}

func TestConnAfterAPingReachesTheSuccessor(t *testing.T) {
	afterMissedFailover(t, func(t *testing.T, r *dbrouter.Router) {
		require.NoError(t, r.Master().PingContext(t.Context()))
		conn, err := r.Master().Connx(t.Context())
		require.NoError(t, err)
		defer conn.Close()
		var s served
		require.NoError(t, conn.GetContext(t.Context(), &s, "SELECT 1"))
		require.Equal(t, 1, s.Server)
	})
}

func TestPingedConnReachesTheSuccessor(t *testing.T) {
	afterMissedFailover(t, func(t *testing.T, r *dbrouter.Router) {
		conn, err := r.DB().Conn(t.Context())
		require.NoError(t, err)
		defer conn.Close()
		require.NoError(t, conn.PingContext(t.Context()))
		var s served
		require.NoError(t, conn.QueryRowContext(t.Context(), "SELECT 1").Scan(&s.Server, &s.Writes))
		require.Equal(t, 1, s.Server)
	})
}

func TestPingDoesNotWaitForASuccessor(t *testing.T) {
	for _, name := range []string{"Master", "DB"} {
		t.Run(name, func(t *testing.T) {
			afterMissedFailover(t, func(t *testing.T, r *dbrouter.Router) {
				ping := r.Master().PingContext
				if name == "DB" {
					ping = r.DB().PingContext
				}
				began := time.Now()
				require.NoError(t, ping(t.Context()))
				require.Zero(t, time.Since(began))
				require.NotContains(t, fmt.Sprint(r.Check(t.Context())), "the server is read-only")
			})
		})
	}
}

func TestMasterThatRoleQueryCallsAReplicaServesNoRead(t *testing.T) {
	script(t, func(t *testing.T, s *scripted, cfg dbrouter.Config) {
		s.returns(0, false)
		s.returns(1, true)
		unaware(&cfg)
		cfg.RoleQuery = customQuery
		r := openWithTimeouts(t, cfg)
		s.Server(1).Promote() // Both accept writes, so only the query tells them apart.
		s.returns(0, true)
		s.returns(1, false)
		var got served
		require.NoError(t, r.Master().GetContext(t.Context(), &got, "SELECT 1"))
		require.Equal(t, 1, got.Server)
	})
}
