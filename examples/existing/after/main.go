// This is a notification server that works on any number of nodes. See ../README.md.
package main

import (
	"cmp"
	"context"
	"log"
	"net/http"
	"os"
	"time"

	_ "github.com/jackc/pgx/v5/stdlib"

	"github.com/nines-go/nines/cluster/cache"
	"github.com/nines-go/nines/ha"
	"github.com/nines-go/nines/wsfanout/outbox"
)

const schema = `
CREATE TABLE IF NOT EXISTS messages (recipient text NOT NULL, body text NOT NULL);
CREATE TABLE IF NOT EXISTS statuses (name text PRIMARY KEY, status text NOT NULL);
CREATE TABLE IF NOT EXISTS reports (at timestamptz NOT NULL, messages bigint NOT NULL)`

func main() {
	ctx := context.Background()
	interval := must(time.ParseDuration(cmp.Or(os.Getenv("REPORT_INTERVAL"), "1m")))
	s := &server{password: os.Getenv("PASSWORD")}
	if s.password == "" {
		log.Fatal("set PASSWORD to the password with which users sign in")
	}

	web := &http.Server{
		Addr:              cmp.Or(os.Getenv("ADDR"), "localhost:8080"),
		Handler:           s.routes(),
		ReadHeaderTimeout: 5 * time.Second,
	}

	// Both settings are optional. Without an address, the nodes talk through the database.
	opts := &ha.Options{ClusterAddr: os.Getenv("CLUSTER_ADDR"), ClusterKey: os.Getenv("CLUSTER_KEY")}
	app := must(ha.Connect(ctx, "pgx", os.Getenv("DB"), "notify", opts))
	defer app.Close()

	s.db = app.DB().DB
	check(app.Migrate(ctx, func(ctx context.Context) error {
		_, err := s.db.ExecContext(ctx, schema)
		return err
	}))

	// All nodes share these parts. They replace the state that one process kept in its memory.
	s.tickets = app.Values().Namespace("tickets")
	s.limiter = must(app.Limiter(ctx, nil))
	s.hub = must(app.Hub(nil))
	s.outbox = must(app.Outbox(ctx, &outbox.Config{Retention: 30 * 24 * time.Hour}))
	s.inv = must(app.Invalidator(cache.InvalidatorConfig{
		Name:  "statuses",
		Evict: func(user string) { s.statuses.Delete(user) },
		Flush: s.statuses.Clear,
	}))

	// The report runs once per interval in the whole cluster, not once on each node.
	app.Every("report", interval, s.report)

	check(app.Serve(ctx, web))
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
