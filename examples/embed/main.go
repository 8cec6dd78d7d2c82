// Command embed is a small file drop that uses all six packages. A user uploads a file to any node,
// a job on any node records it in the database, and every open page is told.
//
//	mkdir files
//	export APP_DRIVER=sqlite APP_DB=app.db APP_FILES=files
//	export APP_KEY=$(openssl rand -base64 32) APP_TOKEN=$(openssl rand -hex 32)
//	APP_LISTEN=localhost:8001 APP_GOSSIP=127.0.0.1:0 go run ./examples/embed &
//	APP_LISTEN=localhost:8002 APP_GOSSIP=127.0.0.1:0 go run ./examples/embed &
//
// Without APP_DRIVER, APP_DB names a PostgreSQL database. The console is at /ha/ and asks for
// APP_TOKEN. The program trusts the cookie "session" as the user's name; replace fromSession before
// you expose it.
package main

import (
	"cmp"
	"context"
	"log/slog"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	_ "github.com/lib/pq"
	_ "modernc.org/sqlite"

	"github.com/nines-go/nines"
	"github.com/nines-go/nines/cluster"
	"github.com/nines-go/nines/cluster/config"
	"github.com/nines-go/nines/cluster/console"
	"github.com/nines-go/nines/dbrouter"
	"github.com/nines-go/nines/election"
	"github.com/nines-go/nines/filestore"
	"github.com/nines-go/nines/filestore/dirstore"
	"github.com/nines-go/nines/jobs"
	"github.com/nines-go/nines/wsfanout"
)

// Each setting is an environment variable: APP_DB, APP_KEY and so on.
type settings struct {
	DB, Key        string `nines:"restart,secret"`
	Files          string `nines:"restart"`
	Listen, Gossip string `nines:"restart,local"`
	Driver         string `nines:"restart,omitzero"`
	Token          string `nines:"restart,secret,omitzero"`
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	logs := console.NewLogs(slog.NewTextHandler(os.Stderr, nil), nil)
	slog.SetDefault(slog.New(logs))
	conf := must(config.Open(ctx, config.Config[settings]{EnvPrefix: "APP_"}))
	set := conf.Get()

	key, err := cluster.ParseKey(set.Key)
	check(err, "set APP_KEY to the same key on every node")
	store, err := dirstore.Open(ctx, dirstore.Config{Dir: set.Files})
	check(err, "set APP_FILES to a directory that all nodes share")
	driver := cmp.Or(set.Driver, "postgres")
	db, err := dbrouter.Open(ctx, dbrouter.Config{DriverName: driver, DataSource: set.DB})
	check(err, "set APP_DB to the database, and APP_DRIVER to postgres or sqlite")
	node := must(cluster.New(cluster.Config{
		ClusterName: "production", Version: "1.4.2", BindAddr: set.Gossip,
		Discovery: cluster.SQLDiscovery(db.Master()), Keys: [][]byte{key},
	}))
	leader := must(election.New(election.Config{Members: node, DB: db.Master()}))
	hub := must(wsfanout.New(wsfanout.Config{
		Transport: node, Authenticate: fromSession, OnConnect: subscribe,
	}))
	runner := must(jobs.New(jobs.Config{DB: db.Master(), Leader: leader, Cluster: node}))
	proof := must(filestore.NewProof(filestore.ProofConfig{Store: store, Cluster: node}))
	app := must(newApp(ctx, db, store, leader, hub, runner))
	parts := []any{conf, db, store, node, leader, hub, runner, proof, app}
	access := consoleAccess(set.Token)
	page := must(console.New(console.Config{
		Parts: parts, Logs: logs, AllowActions: true, Authorize: access, AuthorizeHealth: access,
	}))
	http.Handle("/ws", hub)
	http.Handle("/ha/", page)
	http.Handle("/readyz", page.Health())
	server := &http.Server{Addr: cmp.Or(set.Listen, ":8080"), ReadHeaderTimeout: 5 * time.Second}
	check(nines.Run(ctx, nines.Config{Server: server, Parts: parts}), "the server has failed")
}

func consoleAccess(token string) func(*http.Request) error {
	if token == "" {
		slog.Warn("set APP_TOKEN: without it the console is unsafe behind a proxy")
		return console.Local
	}
	return console.RequireToken(token)
}

func check(err error, message string) {
	if err != nil {
		slog.Error(message, "error", err)
		os.Exit(1)
	}
}

func must[T any](v T, err error) T {
	check(err, "cannot start")
	return v
}
