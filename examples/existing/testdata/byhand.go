// This replaces ../after/main.go in a test. It wires the same server by hand, without package ha.
package main

import (
	"cmp"
	"context"
	"database/sql"
	"log"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	_ "github.com/jackc/pgx/v5/stdlib"

	"github.com/nines-go/nines"
	"github.com/nines-go/nines/cluster"
	"github.com/nines-go/nines/cluster/cache"
	"github.com/nines-go/nines/cluster/kv"
	"github.com/nines-go/nines/cluster/ratelimit"
	"github.com/nines-go/nines/election"
	"github.com/nines-go/nines/jobs"
	"github.com/nines-go/nines/wsfanout"
	"github.com/nines-go/nines/wsfanout/outbox"
)

const schema = `
CREATE TABLE IF NOT EXISTS messages (recipient text NOT NULL, body text NOT NULL);
CREATE TABLE IF NOT EXISTS statuses (name text PRIMARY KEY, status text NOT NULL);
CREATE TABLE IF NOT EXISTS reports (at timestamptz NOT NULL, messages bigint NOT NULL)`

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	interval := must(time.ParseDuration(cmp.Or(os.Getenv("REPORT_INTERVAL"), "1m")))
	s := &server{db: must(sql.Open("pgx", os.Getenv("DB"))), password: os.Getenv("PASSWORD")}
	s.db.SetMaxOpenConns(16)
	s.db.SetMaxIdleConns(16)
	if s.password == "" {
		log.Fatal("set PASSWORD to the password with which users sign in")
	}
	mux := s.routes()
	web := &http.Server{
		Addr: cmp.Or(os.Getenv("ADDR"), "localhost:8080"), Handler: mux, ReadHeaderTimeout: 5 * time.Second,
	}

	db := must(nines.WrapDB(ctx, s.db))
	mutex := must(election.NewMutexWithOptions(db, "migrate", &election.MutexOptions{TTL: 30 * time.Second}))
	lock := must(mutex.Lock(ctx))
	must(s.db.ExecContext(lock.Context(), schema))
	check(lock.Unlock(ctx))

	values := must(kv.Open(ctx, kv.Config{DB: db}))
	key := must(values.Secret(ctx, "cluster", 32))
	if text := os.Getenv("CLUSTER_KEY"); text != "" {
		key = must(cluster.ParseKey(text))
	}
	addr := os.Getenv("CLUSTER_ADDR") // Without it, the nodes talk through the database.
	node := must(cluster.New(cluster.Config{
		ClusterName: "notify",
		Keys:        [][]byte{key},
		Discovery:   cluster.SQLDiscovery(db),
		BindAddr:    addr,
		SQLLinks:    &cluster.SQLLinks{DB: db, Only: addr == ""},
	}))
	s.tickets = values.Namespace("tickets")
	s.limiter = must(ratelimit.Open(ctx, ratelimit.Config{DB: db}))
	s.hub = must(wsfanout.New(wsfanout.Config{Transport: node, Cursors: values}))
	s.outbox = must(outbox.Open(ctx, outbox.Config{DB: db, Hub: s.hub, Retention: 30 * 24 * time.Hour}))
	s.inv = must(cache.NewInvalidator(cache.InvalidatorConfig{
		Node: node, Name: "statuses", Evict: func(user string) { s.statuses.Delete(user) }, Flush: s.statuses.Clear,
	}))
	runner := must(jobs.New(jobs.Config{DB: db, Cluster: node}))
	check(runner.Every("report", interval, s.report))

	parts := []any{db, node, values, s.limiter, s.hub, s.outbox, s.inv, runner}
	mux.Handle("/readyz", nines.Health(parts))
	check(nines.Run(ctx, nines.Config{Server: web, Parts: parts}))
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](v T, err error) T {
	check(err)
	return v
}
