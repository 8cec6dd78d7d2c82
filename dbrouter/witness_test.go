package dbrouter_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/lib/pq"
	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/dbrouter"
	"github.com/nines-go/nines/dbrouter/dbroutertest"
	"github.com/nines-go/nines/internal/datasource"
	"github.com/nines-go/nines/internal/faultnet"
	"github.com/nines-go/nines/internal/lab"
	"github.com/nines-go/nines/internal/timing"
)

// twoProxies leads through a switch to one of two proxies before the same server.
type twoProxies struct {
	*lab.Fabric
	current atomic.Int32
}

var proxyAddrs = []string{"10.10.10.2:5000", "10.10.10.3:5000"}

const dropFirstProxy = "ip daddr 10.10.10.2"

func (p *twoProxies) DialContext(ctx context.Context, _, _ string) (net.Conn, error) {
	return p.Fabric.Dial(ctx, 0, proxyAddrs[p.current.Load()])
}

func (p *twoProxies) Dial(_, _ string) (net.Conn, error) {
	return p.DialContext(context.Background(), "", "")
}

func (p *twoProxies) DialTimeout(_, _ string, _ time.Duration) (net.Conn, error) {
	return p.Dial("", "")
}

func openThroughProxies(t *testing.T, cfg dbrouter.Config) (*dbrouter.Router, *twoProxies) {
	p := &twoProxies{Fabric: lab.NewFabric(t, "10.10.10.1", "10.10.10.2", "10.10.10.3")}
	for i, addr := range proxyAddrs {
		l, err := p.Listen(i+1, addr)
		require.NoError(t, err)
		t.Cleanup(faultnet.NewProxy(l, datasource.Hosts(cfg.DataSource)[0]).Close)
	}
	t.Cleanup(p.Heal)
	cfg.QueryTimeout, cfg.MasterWait = -1, timing.Timeout
	cfg.Connector = func(dsn string) (driver.Connector, error) {
		switch cfg.DriverName {
		case "pgx":
			c, err := pgx.ParseConfig(dsn)
			require.NoError(t, err)
			c.DialFunc = p.DialContext
			return stdlib.GetConnector(*c), nil
		case "mysql":
			c, err := mysql.ParseDSN(dsn)
			require.NoError(t, err)
			c.Net = t.Name()
			mysql.RegisterDialContext(c.Net, func(ctx context.Context, _ string) (net.Conn, error) { return p.DialContext(ctx, "", "") })
			return mysql.NewConnector(c)
		}
		c, err := pq.NewConnector(dsn)
		require.NoError(t, err)
		c.Dialer(p)
		return c, nil
	}
	r := open(t, cfg)
	for _, query := range []string{"CREATE TABLE a (v int)", "INSERT INTO a VALUES (0)"} {
		_, err := r.DB().Exec(query)
		require.NoError(t, err)
	}
	for i := range r.Stats().Sources {
		r.WitnessBarrier(t, i)()
		r.RestoreTimeouts(t, i)
	}
	return r, p
}

// background starts fn, and returns a function that waits for its result.
func background(t *testing.T, fn func() error) func() error {
	done := make(chan error, 1)
	go func() { done <- fn() }()
	return func() error {
		timing.Eventually(t, func() bool { return len(done) > 0 }, "the call ends")
		return <-done
	}
}

func TestCallsEndOnDeadConnections(t *testing.T) {
	t.Parallel()
	drivers(t, func(t *testing.T, driver, dsn string) {
		t.Parallel()
		r, p := openThroughProxies(t, dbrouter.Config{DriverName: driver, DataSource: dsn,
			DataSourceReplicas: standIn(dsn), MaxOpenConns: 4, MaxIdleConns: 4})
		db, ctx := r.Master().DB(), t.Context()
		const insert = "INSERT INTO a VALUES (1)"
		read := func() error { return r.Replica().GetContext(ctx, new(int), "SELECT count(*) FROM a") }
		require.NoError(t, read())
		conn, err := db.Conn(ctx)
		require.NoError(t, err)
		defer conn.Close()
		require.NoError(t, conn.PingContext(ctx))
		var txs [2]*sql.Tx
		for i := range txs {
			txs[i], err = db.BeginTx(ctx, nil)
			require.NoError(t, err)
			_, err = txs[i].Exec(insert)
			require.NoError(t, err)
		}
		sleep, running := "pg_sleep", "pg_stat_activity WHERE datname=current_database() AND query"
		if driver == "mysql" {
			sleep, running = "sleep", "information_schema.processlist WHERE db=database() AND info"
		}
		direct := dbrouter.Direct(driver, dsn)
		defer direct.Close()
		write := background(t, func() error { _, err := db.ExecContext(ctx, "SELECT "+sleep+"(600)"); return err })
		timing.EventuallySucceeds(t, func() error {
			return direct.Get(new(int), "SELECT 1 FROM "+running+" LIKE 'SELECT "+sleep+"%'")
		})

		p.Drop(dropFirstProxy)
		pinned := background(t, func() error { _, err := conn.ExecContext(ctx, insert); return err })
		commit := background(t, txs[0].Commit)
		inTx := background(t, func() error { return txs[1].QueryRow("SELECT 1").Scan(new(int)) })
		queued := background(t, func() error { _, err := db.ExecContext(ctx, insert); return err })
		onReplica := background(t, read)
		p.current.Store(1)

		require.ErrorIs(t, write(), dbrouter.ErrUnknownOutcome)
		require.ErrorIs(t, pinned(), dbrouter.ErrUnknownOutcome)
		require.ErrorIs(t, commit(), dbrouter.ErrUnknownOutcome)
		require.Error(t, inTx())
		require.NoError(t, queued(), "a call that waits for the full pool gets a new connection")
		require.NoError(t, onReplica())
	})
}

func TestSlowCallSurvivesAnOutage(t *testing.T) {
	t.Parallel()
	drivers(t, func(t *testing.T, driver, dsn string) {
		t.Parallel()
		r, p := openThroughProxies(t, dbrouter.Config{DriverName: driver, DataSource: dsn})
		tx, err := r.DB().BeginTx(t.Context(), nil)
		require.NoError(t, err)
		_, err = tx.Exec("UPDATE a SET v=1")
		require.NoError(t, err)
		slow := background(t, func() error { _, err := r.DB().ExecContext(t.Context(), "UPDATE a SET v=2"); return err })
		timing.Eventually(t, func() bool { return source(r, 0).Pool.InUse == 2 })
		judged := r.WitnessBarrier(t, 0)
		p.Drop(dropFirstProxy)
		timing.Eventually(t, func() bool { return !source(r, 0).Healthy })
		p.Heal()
		judged()
		require.NoError(t, tx.Commit())
		require.NoError(t, slow())
	})
}

// The simulated server closes its connections during a freeze, and a slow call never notices. That
// imitates TCP, whose keepalives end an idle connection long before one with unacknowledged data.
func TestClosedWitnessCountsOnlyAfterALongOutage(t *testing.T) {
	for _, x := range []struct {
		outage       time.Duration
		closes, ends bool
	}{{20 * time.Second, true, true}, {20 * time.Second, false, false}, {2 * time.Second, true, false}} {
		fake(t, 0, func(cfg *dbrouter.Config) { cfg.QueryTimeout = -1 }, func(t *testing.T, c *dbroutertest.Cluster, r *dbrouter.Router) {
			s, done := c.Server(0), make(chan error, 1)
			s.Slow(time.Minute)
			go func() { done <- write(t.Context(), r) }()
			time.Sleep(time.Second)
			s.Hang()
			time.Sleep(x.outage)
			if x.closes {
				s.Kill()
				s.Start()
			}
			s.Resume()
			time.Sleep(5 * time.Second)
			require.Equal(t, x.ends, len(done) > 0, "%+v", x)
			require.Equal(t, x.ends, errors.Is(<-done, dbrouter.ErrUnknownOutcome))
		})
	}
}

// A firewall has dropped the idle connections of the probes and the witness, but not the busy ones.
func TestCallsSurviveTheLossOfIdleConnections(t *testing.T) {
	t.Parallel()
	drivers(t, func(t *testing.T, driver, dsn string) {
		t.Parallel()
		r, p := openThroughProxies(t, dbrouter.Config{DriverName: driver, DataSource: dsn, MaxIdleConns: -1})
		p.current.Store(1)
		requireCallsSurvive(t, r, func() { p.Drop(dropFirstProxy) })
	})
}

// requireCallsSurvive runs a busy transaction, and a statement that waits for it, across a fault.
func requireCallsSurvive(t *testing.T, r *dbrouter.Router, fault func()) {
	tx, err := r.DB().BeginTx(t.Context(), nil)
	require.NoError(t, err)
	defer tx.Rollback()
	_, err = tx.Exec("UPDATE a SET v=1")
	require.NoError(t, err)
	slow := background(t, func() error { _, err := r.DB().ExecContext(t.Context(), "UPDATE a SET v=2"); return err })
	timing.Eventually(t, func() bool { return source(r, 0).Pool.InUse == 2 })
	var over atomic.Bool
	busy := background(t, func() (err error) {
		for tick := time.Tick(50 * time.Millisecond); err == nil && !over.Load(); <-tick {
			_, err = tx.Exec("SELECT 1")
		}
		return err
	})
	judged := r.WitnessBarrier(t, 0)
	fault()
	judged()
	over.Store(true)
	require.NoError(t, busy())
	require.NoError(t, tx.Commit())
	require.NoError(t, slow())
}

// The simulated server closes the witness during a freeze, as a real one does after its idle timeout.
func TestResponseOnAnOldConnectionOutweighsTheWitness(t *testing.T) {
	fake(t, 0, func(cfg *dbrouter.Config) { cfg.QueryTimeout = -1 }, func(t *testing.T, c *dbroutertest.Cluster, r *dbrouter.Router) {
		s, done := c.Server(0), make(chan error, 2)
		for _, d := range []time.Duration{time.Minute, 24 * time.Second} {
			s.Slow(d)
			go func() { done <- write(t.Context(), r) }()
			time.Sleep(2 * time.Second)
		}
		s.Hang()
		time.Sleep(20 * time.Second)
		s.Kill()
		s.Start()
		s.Resume()
		require.NoError(t, errors.Join(<-done, <-done))
	})
}

func TestWitnessLeavesTheLastConnectionToTheProgram(t *testing.T) {
	t.Parallel()
	c := lab.Postgres(t, 0)
	c.Exec(0, "CREATE ROLE limited LOGIN PASSWORD 'hunter2' CONNECTION LIMIT 2")
	r := open(t, dbrouter.Config{DriverName: "pgx", DataSource: c.DSN(0) + " user=limited", MaxIdleConns: -1})
	r.WitnessBarrier(t, 0)()
	timing.EventuallySucceeds(t, func() error { _, err := r.DB().ExecContext(t.Context(), "SELECT 1"); return err })
}

// The server closes the witness during the stall, and no other connection responds in time.
func TestLoneTransactionSurvivesAStallBeyondTheIdleTimeout(t *testing.T) {
	lab.NeedAllEngines(t) // The stall takes 15 s.
	t.Parallel()
	c := lab.Postgres(t, 0)
	r := open(t, dbrouter.Config{
		DriverName: "postgres", DataSource: c.DSN(0) + " idle_session_timeout=12000", QueryTimeout: -1,
	})
	judged := r.WitnessBarrier(t, 0)
	judged()
	r.RestoreTimeouts(t, 0)
	tx, err := r.DB().BeginTx(t.Context(), nil)
	require.NoError(t, err)
	defer tx.Rollback()
	c.Pause(0)
	time.Sleep(15 * time.Second)
	c.Resume(0)
	judged()
	require.NoError(t, tx.Commit())
}

func TestIdleTimeoutIsReadFromTheServer(t *testing.T) {
	t.Parallel()
	drivers(t, func(t *testing.T, driver, dsn string) {
		limited := dsn + " idle_session_timeout=600000"
		if driver == "mysql" {
			c, err := mysql.ParseDSN(dsn)
			require.NoError(t, err)
			c.Params = map[string]string{"wait_timeout": "600"}
			limited = c.FormatDSN()
		}
		for _, source := range []string{dsn, limited} {
			r := open(t, dbrouter.Config{DriverName: driver, DataSource: source})
			require.False(t, r.ClosesIdle(t.Context(), 9*time.Minute))
			require.Equal(t, source == limited, r.ClosesIdle(t.Context(), 11*time.Minute))
		}
	})
}
