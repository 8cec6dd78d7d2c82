package dbrouter_test

import (
	"context"
	"database/sql/driver"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/dbrouter"
	"github.com/nines-go/nines/dbrouter/dbroutertest"
)

func TestUnsentCallWaitsForItsLogin(t *testing.T) {
	const s = time.Second
	for name, x := range map[string]struct {
		masterWait, stall, start, want time.Duration
	}{
		"within QueryTimeout":   {stall: 25 * s, want: 25 * s},
		"within MasterWait":     {masterWait: 60 * s, stall: 55 * s, want: 55 * s},
		"beyond both":           {masterWait: 60 * s, stall: 200 * s, want: 60 * s},
		"late in a long outage": {stall: 200 * s, start: 100 * s, want: 10 * s},
		"without MasterWait":    {masterWait: -1, stall: 25 * s, want: 10 * s},
	} {
		configure := func(cfg *dbrouter.Config) {
			cfg.MasterWait = x.masterWait
			cfg.MaxIdleConns = -1
		}
		fake(t, 0, configure, func(t *testing.T, c *dbroutertest.Cluster, r *dbrouter.Router) {
			c.Server(0).Hang()
			defer time.AfterFunc(x.stall, c.Server(0).Resume).Stop()
			time.Sleep(x.start)

			began := time.Now()
			tx, err := r.DB().BeginTx(t.Context(), nil)
			require.Equal(t, x.want, time.Since(began), name)
			if x.want != x.stall {
				require.ErrorIs(t, err, context.DeadlineExceeded, name)
				return
			}
			require.NoError(t, err, name)
			require.NoError(t, tx.Commit())
		})
	}
}

func TestTransactionOnAStalledReplica(t *testing.T) {
	fake(t, 1, nil, func(t *testing.T, c *dbroutertest.Cluster, r *dbrouter.Router) {
		idle := must(r.Reports().DB().BeginTx(t.Context(), nil))
		calling := must(r.Reports().DB().BeginTx(t.Context(), nil))
		defer calling.Rollback()
		c.Server(1).Hang()
		time.Sleep(5 * time.Second)

		began := time.Now()
		_, err := calling.Exec("SELECT 1")
		require.Error(t, err)
		require.LessOrEqual(t, time.Since(began), 500*time.Millisecond)

		c.Server(1).Resume()
		_, err = idle.Exec("SELECT 1")
		require.NoError(t, err, "it need not wait for the probes")
		require.NoError(t, idle.Commit())
	})
}

// lostPooler imitates a paused pooler that never resumes: it accepts logins, and holds queries for
// ever. Clearing paused replaces it with one that works.
type lostPooler struct {
	driver.Connector
	paused     atomic.Bool
	holdLogins bool // as with auth_query
	held       atomic.Int64
}

type heldConn struct {
	driver.Conn
	p *lostPooler
}

func (p *lostPooler) hold(ctx context.Context) error {
	p.held.Add(1)
	<-ctx.Done()
	return ctx.Err()
}

func (p *lostPooler) Connect(ctx context.Context) (driver.Conn, error) {
	if p.holdLogins && p.paused.Load() {
		return nil, p.hold(ctx)
	}
	conn, err := p.Connector.Connect(ctx)
	return heldConn{conn, p}, err
}

func (c heldConn) QueryContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Rows, error) {
	if c.p.paused.Load() {
		return nil, c.p.hold(ctx)
	}
	return c.Conn.(driver.QueryerContext).QueryContext(ctx, query, args)
}

func (c heldConn) ExecContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Result, error) {
	return c.Conn.(driver.ExecerContext).ExecContext(ctx, query, args)
}

func TestProbesFindTheSuccessorOfALostPooler(t *testing.T) {
	for name, x := range map[string]struct {
		holdLogins, writes bool
		maxHeld            int64 // including the probe on the connection that was open
		recovery           time.Duration
	}{
		"idle":        {maxHeld: 22, recovery: 12 * time.Second},
		"writing":     {writes: true, maxHeld: 22, recovery: 2 * time.Second},
		"held logins": {holdLogins: true, maxHeld: 22, recovery: 12 * time.Second},
	} {
		p := &lostPooler{holdLogins: x.holdLogins}
		configure := func(cfg *dbrouter.Config) {
			p.Connector = must(cfg.Connector(cfg.DataSource))
			cfg.Connector = func(string) (driver.Connector, error) { return p, nil }
			cfg.Pooler = true
		}
		fake(t, 0, configure, func(t *testing.T, _ *dbroutertest.Cluster, r *dbrouter.Router) {
			p.paused.Store(true)
			time.Sleep(2 * time.Minute)
			require.LessOrEqual(t, p.held.Load(), x.maxHeld, name)
			require.False(t, source(r, 0).Healthy, name)

			p.paused.Store(false)
			if x.writes {
				require.NoError(t, write(t.Context(), r))
			}
			time.Sleep(x.recovery)
			require.True(t, source(r, 0).Healthy, name)
		})
	}
}

// A movingName leads to one server at a time, and counts the logins that it passes on.
type movingName struct {
	driver.Connector
	successor driver.Connector
	moved     atomic.Bool
	logins    atomic.Int64
}

func (n *movingName) Connect(ctx context.Context) (driver.Conn, error) {
	n.logins.Add(1)
	if n.moved.Load() {
		return n.successor.Connect(ctx)
	}
	return n.Connector.Connect(ctx)
}

// configure makes n the only data source. The replica becomes the master's successor.
func (n *movingName) configure(cfg *dbrouter.Config) {
	n.Connector = must(cfg.Connector(cfg.DataSource))
	n.successor = must(cfg.Connector(cfg.DataSourceReplicas[0]))
	cfg.Connector = func(string) (driver.Connector, error) { return n, nil }
	cfg.DataSourceReplicas = nil
}

// Calls wait for a failover only until MasterWait has passed, so a later notice would fail them.
func TestProbesKeepTheirPaceWhileCallsMayWait(t *testing.T) {
	for _, masterWait := range []time.Duration{-1, 10 * time.Second, time.Minute} {
		for early := time.Duration(0); early < 2*time.Second; early += 300 * time.Millisecond {
			name := new(movingName)
			configure := func(cfg *dbrouter.Config) {
				name.configure(cfg)
				cfg.MasterWait = masterWait
			}

			fake(t, 1, configure, func(t *testing.T, c *dbroutertest.Cluster, r *dbrouter.Router) {
				generation := r.Master().Generation()
				c.Server(0).Hang()
				time.Sleep(max(masterWait, 10*time.Second) - early)

				c.Server(1).Promote()
				name.moved.Store(true)
				time.Sleep(600 * time.Millisecond)
				require.Greater(t, r.Master().Generation(), generation, "MasterWait %v, %v before its end", masterWait, early)
			})
		}
	}
}

// A frozen server's kernel queues the logins that were given up, and the server must work through
// them all before it can serve a new one.
func TestProbesLeaveFewLoginsWithAFrozenMaster(t *testing.T) {
	name := new(movingName)
	fake(t, 1, name.configure, func(t *testing.T, c *dbroutertest.Cluster, r *dbrouter.Router) {
		generation := r.Master().Generation()
		name.logins.Store(0)
		c.Server(0).Hang()
		time.Sleep(2 * time.Minute)
		require.LessOrEqual(t, name.logins.Load(), int64(180), "more than three logins in two seconds")

		c.Server(1).Promote()
		name.moved.Store(true)
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
		defer cancel()
		require.NoError(t, write(ctx, r), "a new call must not wait for the next probe")

		time.Sleep(3 * time.Second)
		require.Greater(t, r.Master().Generation(), generation)
	})
}
