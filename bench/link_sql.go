package main

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/jmoiron/sqlx"

	"github.com/nines-go/nines/cluster"
	"github.com/nines-go/nines/wsfanout"
)

// Links through the database: three processes with a hub each, which all subscribe to the same
// topics. Publishers wait for the acknowledgement of one message before they publish the next.
// Latency is from before Publish to a subscriber on another node, at 60 messages a second.

const (
	sqlLinkNodes      = 3
	sqlLinkTopics     = 30
	sqlLinkPublishers = 1000
	sqlLinkIdle       = 10 * time.Second      // a burst of statements recurs at this interval
	sqlLinkPause      = 47 * time.Millisecond // of each node's publisher while latency is measured
)

func init() {
	products["sql-links"] = sqlLinkRows
	addRole("sql-links.node", runSQLLinkNode)
}

type sqlLinkJob struct {
	Driver, DSN string
	Mode        string // tcp, fallback or only
	Key         []byte
	Index       byte
}

// sqlLinkLoad asks a node to publish.
type sqlLinkLoad struct {
	Publishers    int
	Pause, Length time.Duration
}

// sqlLinkResult is what a node has counted during one load.
type sqlLinkResult struct {
	Published, Statements, Bytes float64   // per second
	Latencies                    []float64 // milliseconds; only under a load with pauses
}

// sqlLinkFigures are the medians of one cluster.
type sqlLinkFigures struct{ idle, p50, p99, rate, bytes float64 }

func sqlLinkRows(b *bench) (rows []row, err error) {
	tcp, err := measureSQLLinks(b, "pgx", "tcp")
	if err != nil {
		return nil, err
	}
	f, err := measureSQLLinks(b, "pgx", "fallback")
	if err != nil {
		return nil, err
	}
	rows = append(rows,
		row{Name: "sql-links.fallback.throughput", Unit: "msg/s", Ours: f.rate, Limit: tcp.rate}.atLeast(0.9, tcp.rate, "TCP"),
		row{Name: "sql-links.fallback.latency.p50", Unit: "ms", Ours: f.p50, Limit: tcp.p50},
		row{Name: "sql-links.fallback.idle", Unit: "stmt/s", Ours: f.idle})
	for _, kind := range []string{"pgx", "postgres", "mysql", "sqlite"} {
		if f, err = measureSQLLinks(b, kind, "only"); err != nil {
			return rows, fmt.Errorf("%s: %w", kind, err)
		}
		name := "sql-links." + kind
		rows = append(rows,
			row{Name: name + ".latency.p50", Unit: "ms", Ours: f.p50, Limit: tcp.p50}.atMost(1, 25, "25 ms"),
			row{Name: name + ".latency.p99", Unit: "ms", Ours: f.p99, Limit: tcp.p99},
			row{Name: name + ".throughput", Unit: "msg/s", Ours: f.rate, Limit: tcp.rate}.atLeast(1, 10000, "10,000"),
			row{Name: name + ".bytes", Unit: "B/msg", Ours: f.bytes},
			row{Name: name + ".idle", Unit: "stmt/s", Ours: f.idle}.atMost(1, 30, "30"))
	}
	return rows, nil
}

func measureSQLLinks(b *bench, kind, mode string) (f sqlLinkFigures, err error) {
	var t labTB
	defer t.end()
	job := sqlLinkJob{Mode: mode, Key: cluster.NewKey()}
	job.Driver, job.DSN = t.database(kind)
	var nodes []*child
	for range sqlLinkNodes {
		n, err := start("sql-links.node", job)
		if err != nil {
			return f, err
		}
		defer n.end()
		nodes = append(nodes, n)
		job.Index++
	}
	// apply puts a load on all nodes at once, and adds up their results.
	apply := func(load sqlLinkLoad) (sum sqlLinkResult) {
		results, errs := make([]sqlLinkResult, len(nodes)), make([]error, len(nodes))
		var wg sync.WaitGroup
		for i, n := range nodes {
			wg.Go(func() { errs[i] = n.call(load, &results[i]) })
		}
		wg.Wait()
		err = errors.Join(err, errors.Join(errs...))
		for _, r := range results {
			sum = sqlLinkResult{
				sum.Published + r.Published, sum.Statements + r.Statements, sum.Bytes + r.Bytes,
				append(sum.Latencies, r.Latencies...),
			}
		}
		return sum
	}
	apply(sqlLinkLoad{Length: 2 * time.Second}) // the nodes join
	if mode != "tcp" {
		f.idle = apply(sqlLinkLoad{Length: sqlLinkIdle}).Statements / sqlLinkNodes
	}
	latencies := apply(sqlLinkLoad{1, sqlLinkPause, 3 * time.Second}).Latencies
	if len(latencies) == 0 {
		return f, errors.Join(err, errors.New("no message was delivered"))
	}
	slices.Sort(latencies)
	f.p50, f.p99 = median(latencies), latencies[len(latencies)*99/100]
	var rates, bytes []float64
	for range b.rounds {
		r := apply(sqlLinkLoad{Publishers: sqlLinkPublishers / sqlLinkNodes, Length: b.length})
		rates, bytes = append(rates, r.Published), append(bytes, r.Bytes/r.Published)
	}
	f.rate, f.bytes = median(rates), median(bytes)
	return f, err
}

func runSQLLinkNode(job sqlLinkJob, emit func(any)) error {
	ctx := context.Background()
	db, err := sqlx.Open(job.Driver, job.DSN)
	if err != nil {
		return err
	}
	quiet := slog.New(slog.DiscardHandler)
	cfg := cluster.Config{
		ClusterName: "bench", Discovery: cluster.SQLDiscovery(db), Keys: [][]byte{job.Key},
		BindAddr: "127.0.0.1:0", MinMembers: sqlLinkNodes, Logger: quiet,
	}
	if job.Mode != "tcp" {
		cfg.SQLLinks = &cluster.SQLLinks{DB: db, Only: job.Mode == "only"}
	}
	node, err := cluster.New(cfg)
	if err != nil {
		return err
	}
	hub, err := wsfanout.New(wsfanout.Config{
		Transport: node, Logger: quiet,
		Authenticate: func(*http.Request) (wsfanout.Identity, error) { return wsfanout.Identity{}, nil },
		Authorize:    func(context.Context, wsfanout.Identity, string) error { return nil },
	})
	if err != nil {
		return err
	}
	go node.Run(ctx)
	go hub.Run(ctx)
	if err := node.WaitReady(ctx); err != nil {
		return err
	}
	p := &sqlLinkPublisher{node: node, hub: hub, index: job.Index}
	for i := range sqlLinkTopics {
		s, err := hub.Subscribe(ctx, fmt.Sprint("topic", i), nil)
		if err != nil {
			return err
		}
		go p.receive(s)
	}
	return serveRequests(emit, p.apply)
}

// sqlLinkPublisher publishes and receives on one node. A message starts with the publisher's index
// and, if its latency is measured, the time.
type sqlLinkPublisher struct {
	node  *cluster.Node
	hub   *wsfanout.Hub
	index byte

	mu        sync.Mutex
	latencies []float64
	published int
	err       error
}

func (p *sqlLinkPublisher) receive(s *wsfanout.Subscription) {
	for {
		e, err := s.Next(context.Background())
		if err == nil && e.Gap != "" {
			err = fmt.Errorf("a gap: %s", e.Gap)
		}
		if err != nil {
			p.record(0, err)
			return
		}
		if sent := int64(binary.BigEndian.Uint64(e.Data[1:])); sent != 0 && e.Data[0] != p.index {
			p.mu.Lock()
			p.latencies = append(p.latencies, time.Since(time.Unix(0, sent)).Seconds()*1e3)
			p.mu.Unlock()
		}
	}
}

func (p *sqlLinkPublisher) record(published int, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.published, p.err = p.published+published, errors.Join(p.err, err)
}

func (p *sqlLinkPublisher) apply(load sqlLinkLoad) (sqlLinkResult, error) {
	began, before := time.Now(), p.node.Stats()
	var wg sync.WaitGroup
	wg.Go(func() { time.Sleep(load.Length) })
	for i := range load.Publishers {
		wg.Go(func() {
			n := 0
			var err error
			for ; err == nil && time.Since(began) < load.Length; n++ {
				b := append(make([]byte, 0, linkSize), p.index)[:linkSize]
				if load.Pause > 0 {
					time.Sleep(load.Pause)
					binary.BigEndian.PutUint64(b[1:], uint64(time.Now().UnixNano()))
				}
				_, err = p.hub.Publish(context.Background(), fmt.Sprint("topic", (i+n)%sqlLinkTopics), b, nil)
			}
			p.record(n, err)
		})
	}
	wg.Wait()
	seconds, after := time.Since(began).Seconds(), p.node.Stats()
	p.mu.Lock()
	defer p.mu.Unlock()
	r := sqlLinkResult{
		Published: float64(p.published) / seconds, Latencies: p.latencies,
		Statements: float64(after.SQLStatements-before.SQLStatements) / seconds,
		Bytes:      float64(after.SQLBytes-before.SQLBytes) / seconds,
	}
	p.published, p.latencies = 0, nil
	return r, p.err
}
