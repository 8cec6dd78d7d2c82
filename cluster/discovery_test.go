package cluster_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"testing"
	"time"

	"github.com/jmoiron/sqlx"
	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/cluster"
	"github.com/nines-go/nines/cluster/clustertest"
	"github.com/nines-go/nines/internal/part/serving"
	"github.com/nines-go/nines/internal/sched/backoff"
	"github.com/nines-go/nines/internal/sched/wake"
	"github.com/nines-go/nines/internal/testrig/lab"
	"github.com/nines-go/nines/internal/testrig/timing"
)

// opener opens another pool for one database.
type opener func(t *testing.T) *sqlx.DB

// databases runs test in parallel on every available SQL database.
func databases(t *testing.T, test func(t *testing.T, open opener)) {
	t.Parallel()
	for name, create := range lab.Databases() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			driver, dsn := create(t)
			test(t, func(t *testing.T) *sqlx.DB {
				db, err := sqlx.Open(driver, dsn)
				require.NoError(t, err)
				t.Cleanup(func() { db.Close() })
				return db
			})
		})
	}
}

// simulatedOnDatabases combines databases and simulated. The servers are real, but simulated time
// stands still while a statement runs, so a slow server causes no timeout.
func simulatedOnDatabases(t *testing.T, test func(t *testing.T, net *clustertest.Network, open opener)) {
	databases(t, func(t *testing.T, open opener) {
		simulated(t, func(t *testing.T, net *clustertest.Network) { test(t, net, open) })
	})
}

func TestSQLDiscoveryConforms(t *testing.T) {
	databases(t, func(t *testing.T, open opener) {
		clustertest.TestDiscovery(t, func(t *testing.T) cluster.Discovery { return cluster.SQLDiscovery(open(t)) })
	})
}

func TestSQLDiscovery(t *testing.T) {
	databases(t, func(t *testing.T, open opener) {
		ctx := timing.Context(t)
		db := open(t)
		d := cluster.SQLDiscovery(db)
		e := cluster.Entry{ID: cluster.NewID(), Type: "ignored", ClusterName: "c", Hostname: "10.0.0.1", GossipPort: 8074, Port: 8065}
		require.Error(t, d.Heartbeat(ctx, e.ID), "a row that is not there cannot be renewed")
		require.NoError(t, d.Register(ctx, e))
		require.NoError(t, d.Register(ctx, e), "again is the same")
		other := e
		other.ID, other.ClusterName = cluster.NewID(), "other"
		require.NoError(t, d.Register(ctx, other))
		require.NoError(t, d.Heartbeat(ctx, e.ID))
		seeds, err := d.Seeds(ctx, "c")
		require.NoError(t, err)
		require.Len(t, seeds, 1)
		require.WithinDuration(t, time.Now(), seeds[0].LastPingAt, time.Minute)
		require.WithinDuration(t, time.Now(), seeds[0].CreateAt, time.Minute)
		got := seeds[0]
		got.CreateAt, got.LastPingAt = time.Time{}, time.Time{}
		e.Type = "nines"
		require.Equal(t, e, got)

		rows, err := db.Queryx("SELECT * FROM ClusterDiscovery")
		require.NoError(t, err)
		columns, err := rows.Columns()
		require.NoError(t, err)
		require.NoError(t, rows.Close())
		require.Equal(t, []string{"id", "type", "clustername", "hostname", "gossipport", "port", "createat", "lastpingat"}, columns)

		// Stale rows are not seeds, and any node deletes them.
		_, err = db.Exec(db.Rebind("UPDATE ClusterDiscovery SET lastpingat=lastpingat-? WHERE id=?"), (31 * time.Minute).Milliseconds(), other.ID)
		require.NoError(t, err)
		seeds, err = d.Seeds(ctx, "other")
		require.NoError(t, err)
		require.Empty(t, seeds)
		require.NoError(t, d.Heartbeat(ctx, e.ID))
		var n int
		require.NoError(t, db.Get(&n, "SELECT count(*) FROM ClusterDiscovery"))
		require.Equal(t, 1, n)
		require.NoError(t, d.Deregister(ctx, e.ID))
		require.NoError(t, d.Deregister(ctx, e.ID))
		require.NoError(t, db.Get(&n, "SELECT count(*) FROM ClusterDiscovery"))
		require.Zero(t, n)
	})
}

func TestFoundersOutliveTheirProcesses(t *testing.T) {
	simulatedOnDatabases(t, func(t *testing.T, _ *clustertest.Network, open opener) {
		ctx, db := timing.Context(t), open(t)
		d := cluster.SQLDiscovery(db)
		table := d.(serving.Table)
		founders := func(within time.Duration) []string {
			ids, err := table.Founders(ctx, "c", within)
			require.NoError(t, err)
			return ids
		}
		age := func(by time.Duration) {
			_, err := db.Exec(db.Rebind("UPDATE ClusterDiscovery SET createat=createat-?, lastpingat=lastpingat-?"), by.Milliseconds(), by.Milliseconds())
			require.NoError(t, err)
		}

		first, second := cluster.NewID(), cluster.NewID()
		require.NoError(t, table.RecordFounder(ctx, "c", first))
		require.NoError(t, table.RecordFounder(ctx, "c", first), "an attempt may be repeated")
		require.NoError(t, table.RecordFounder(ctx, "other", cluster.NewID()))
		require.NoError(t, d.Deregister(ctx, first))
		seeds, err := d.Seeds(ctx, "c")
		require.NoError(t, err)
		require.Empty(t, seeds)

		age(23 * time.Hour)
		require.NoError(t, table.RecordFounder(ctx, "c", second))
		require.Equal(t, []string{second}, founders(time.Hour))
		require.Equal(t, []string{first, second}, founders(48*time.Hour))

		age(2 * time.Hour)
		require.NoError(t, table.RecordFounder(ctx, "c", second))
		require.Equal(t, []string{second}, founders(48*time.Hour))
	})
}

func TestNodesFindEachOtherThroughTheDatabase(t *testing.T) {
	simulatedOnDatabases(t, func(t *testing.T, net *clustertest.Network, open opener) {
		var nodes []*running
		// The nodes start together, each with its own pool, before the table exists.
		for i := range 3 {
			nodes = append(nodes, start(t, cluster.SQLDiscovery(open(t)), named(net, fmt.Sprint("n", i))))
		}
		agree(t, nodes...)
		db := open(t)
		count := func() (n int) {
			require.NoError(t, db.Get(&n, "SELECT count(*) FROM ClusterDiscovery"))
			return n
		}
		// A node may be found before it has registered.
		timing.Eventually(t, func() bool { return count() == 3 })
		require.NoError(t, nodes[0].Shutdown(timing.Context(t)))
		timing.Eventually(t, func() bool { return count() == 2 })
		nodes[1].kill()
		// A survivor deletes the row of a dead member.
		timing.Eventually(t, func() bool { return count() == 1 })
		agree(t, nodes[2])
		require.NoError(t, nodes[2].Shutdown(timing.Context(t)))
		require.Zero(t, count(), "deleted when it leaves, by itself")
	})
}

func TestStaticDiscovery(t *testing.T) {
	simulated(t, func(t *testing.T, net *clustertest.Network) {
		a := start(t, cluster.StaticDiscovery(), named(net, "a"))
		require.NoError(t, a.WaitReady(timing.Context(t)))
		list := []string{a.Addr(), net.Host("absent").Addr()}
		b := start(t, cluster.StaticDiscovery(list...), named(net, "b"))
		c := start(t, cluster.StaticDiscovery(list...), named(net, "c"))
		agree(t, a, b, c)
		require.Less(t, a.ID(), b.ID(), "IDs sort by age")
	})
}

func TestDNSDiscovery(t *testing.T) {
	a := start(t, cluster.StaticDiscovery(), nil)
	require.NoError(t, a.WaitReady(timing.Context(t)))
	_, port, _ := cutAddr(a.Addr())
	b := start(t, cluster.DNSDiscovery("localhost:"+port), nil)
	agree(t, a, b)
}

func cutAddr(addr string) (host, port string, err error) {
	for i := len(addr) - 1; i >= 0; i-- {
		if addr[i] == ':' {
			return addr[:i], addr[i+1:], nil
		}
	}
	return "", "", fmt.Errorf("no port in %q", addr)
}

func TestAClusterOutlivesItsDiscovery(t *testing.T) {
	simulated(t, func(t *testing.T, net *clustertest.Network) {
		b := newMemoryDiscovery()
		a := start(t, b, named(net, "a"))
		require.NoError(t, a.WaitReady(timing.Context(t)))
		b.mu.Lock()
		b.down = fmt.Errorf("database is away")
		b.mu.Unlock()
		c := start(t, b, named(net, "c"))
		require.NoError(t, c.WaitReady(timing.Context(t)), "it starts alone, after 1.5 s")
		err := c.Check(context.Background())
		require.ErrorContains(t, err, "database is away")
		b.mu.Lock()
		b.down = nil
		b.mu.Unlock()
		agree(t, a, c)
		timing.Eventually(t, func() bool { return c.Check(context.Background()) == nil })
	})
}

// writeOnly is a Discovery that cannot be read.
type writeOnly struct{ *memoryDiscovery }

func (writeOnly) Seeds(context.Context, string) ([]cluster.Entry, error) {
	return nil, errors.New("no right to read")
}

// The successful renewal of the node's own row must not clear the read error.
func TestDiscoveryReadErrorSurvivesRenewal(t *testing.T) {
	simulated(t, func(t *testing.T, net *clustertest.Network) {
		n := start(t, writeOnly{newMemoryDiscovery()}, named(net, "n"))
		says(t, n, cluster.CodeDiscovery, "no right to read")
		for end := time.Now().Add(150 * time.Second); time.Now().Before(end); time.Sleep(50 * time.Millisecond) {
			require.NotNil(t, reason(n, cluster.CodeDiscovery))
		}
	})
}

// slowReads is a Discovery whose reads take a second.
type slowReads struct {
	*memoryDiscovery
	reading chan struct{} // receives a value when a read begins, if the test waits for that
}

func (d slowReads) Seeds(ctx context.Context, name string) ([]cluster.Entry, error) {
	wake.Send(d.reading)
	if err := backoff.Sleep(ctx, time.Second); err != nil {
		return nil, err
	}
	return d.memoryDiscovery.Seeds(ctx, name)
}

// Deregister is slow too, so that the node still runs when its read returns.
func (d slowReads) Deregister(ctx context.Context, id string) error {
	time.Sleep(10 * time.Millisecond)
	return d.memoryDiscovery.Deregister(ctx, id)
}

func TestStopDuringAReadIsNoFailureOfDiscovery(t *testing.T) {
	simulated(t, func(t *testing.T, net *clustertest.Network) {
		d := slowReads{newMemoryDiscovery(), make(chan struct{})}
		var log bytes.Buffer
		n := start(t, d, func(c *cluster.Config) {
			named(net, "n")(c)
			c.Logger = slog.New(slog.NewTextHandler(&log, nil))
		})
		require.NoError(t, n.WaitReady(timing.Context(t)))

		<-d.reading
		require.NoError(t, n.Shutdown(timing.Context(t)))
		<-n.done
		require.NotContains(t, log.String(), "discovery fails")
	})
}

// failingDeregister is a Discovery that cannot delete entries.
type failingDeregister struct{ *memoryDiscovery }

func (failingDeregister) Deregister(context.Context, string) error { return errors.New("no time") }

func TestOldestNodeDeletesRowAfterLeave(t *testing.T) {
	simulated(t, func(t *testing.T, net *clustertest.Network) {
		b := newMemoryDiscovery()
		a := start(t, b, named(net, "a"))
		require.NoError(t, a.WaitReady(timing.Context(t)))
		c := start(t, failingDeregister{b}, named(net, "c"))
		agree(t, a, c)
		timing.Eventually(t, func() bool { return b.len() == 2 })
		require.NoError(t, c.Shutdown(timing.Context(t)))
		timing.Eventually(t, func() bool { return b.len() == 1 })
	})
}

func TestMigrationsHaveEveryDialect(t *testing.T) {
	for _, d := range []string{"postgres", "mysql", "sqlite"} {
		f, err := cluster.Migrations().Open(filepath.Join(d, "0001_discovery.sql"))
		require.NoError(t, err)
		f.Close()
	}
}

// The local time 02:30 occurs twice on the night when daylight saving time ends.
func TestSQLDiscoveryAtTheEndOfDaylightSaving(t *testing.T) {
	lab.NeedAllEngines(t)                        // It starts a server of its own.
	t.Setenv("TZ", "CET-1CEST,M3.5.0,M10.5.0/3") // for the server
	db := sqlx.MustOpen("mysql", lab.MySQL8Cluster(t, 0).RootDSN(0))
	defer db.Close()
	db.SetMaxOpenConns(1)
	d := cluster.SQLDiscovery(db)
	for hour := range 2 {
		now := time.Date(2025, time.October, 26, hour, 30, 0, 0, time.UTC)
		db.MustExec(fmt.Sprint("SET timestamp=", now.Unix()))
		require.NoError(t, d.Register(timing.Context(t), cluster.Entry{ID: "a", ClusterName: "c", Hostname: "h"}))
		rows, err := d.Seeds(timing.Context(t), "c")
		require.NoError(t, err)
		require.Equal(t, now, rows[0].LastPingAt.UTC())
	}
}
