// The program of the drills is an application that uses every part of package ha. It imports only
// public packages, so that it also builds against the previous release.
//
// Its argument is its configuration, as JSON. It calls each part at a steady pace, writes a record
// of each call to standard output, and takes commands on standard input. It judges nothing.
package main

import (
	"context"
	"database/sql"
	"encoding/json"
	"log"
	"net/http"
	"os"
	"os/signal"
	"sync"
	"syscall"
	"time"

	"github.com/nines-go/nines/cluster"
	"github.com/nines-go/nines/election"
	"github.com/nines-go/nines/filestore"
	"github.com/nines-go/nines/ha"
)

// config is described by programConfig in package drills.
type config struct {
	Name, Addr, ClusterAddr, Redis           string
	Driver, Pool, DSN, ReplicaDSN, ReaderDSN string
	Pooler, Listener                         bool
	MaxConns                                 int
	Epoch                                    time.Time
	Interval, Timeout, Lifetime, IdleTime    time.Duration
	Bursts                                   bool
}

type program struct {
	config
	app    *ha.App
	db     *sql.DB
	mux    *http.ServeMux
	probes []probe

	elector         *election.Elector
	mutex, ownMutex *election.Mutex
	files           *filestore.Store

	output  sync.Mutex
	service service
}

// A file that is not in every build adds itself to these lists.
var (
	options []func(*program, context.Context, *ha.Options)
	parts   = []func(*program, context.Context){
		(*program).addQueries, (*program).addValues, (*program).addLimits, (*program).addCache,
		(*program).addFiles, (*program).addJobs, (*program).addMessages, (*program).addLeader,
		(*program).addMutex, (*program).addHealth,
	}
)

func main() {
	log.SetFlags(log.Ltime | log.Lmicroseconds)
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	p := &program{mux: http.NewServeMux()}
	check(json.Unmarshal([]byte(os.Args[1]), &p.config))
	commands := readCommands()

	opts := &ha.Options{ClusterAddr: p.ClusterAddr, Cluster: func(c *cluster.Config) { c.NodeName = p.Name }}
	for _, set := range options {
		set(p, ctx, opts)
	}
	pools[p.Pool](p, ctx, opts)
	check(p.app.Migrate(ctx, p.migrate))
	for _, add := range parts {
		add(p, ctx)
	}
	check(p.app.Add(func(context.Context) error {
		go p.obey(ctx, commands)
		p.runProbes(ctx)
		return nil
	}))
	var server *http.Server
	if p.isWeb() {
		server = &http.Server{Addr: p.Addr, Handler: p.mux}
	}
	check(p.app.Serve(ctx, server))
}

func (p *program) isWeb() bool { return p.Addr != "" }

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}
