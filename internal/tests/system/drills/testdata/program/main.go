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
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/signal"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/nines-go/nines/cluster"
	"github.com/nines-go/nines/cluster/console"
	"github.com/nines-go/nines/dbrouter"
	"github.com/nines-go/nines/election"
	"github.com/nines-go/nines/filestore"
	"github.com/nines-go/nines/ha"
	"github.com/nines-go/nines/jobs"
	"github.com/nines-go/nines/wsfanout"
	"github.com/nines-go/nines/wsfanout/outbox"
)

// config is described by programConfig in package drills.
type config struct {
	Name, Addr, ClusterAddr, Redis        string
	PeerAddr                              string
	NoDirectLinks                         bool
	Driver, Pool, DSN, ReaderDSN          string
	BackgroundDSN                         string
	Replicas                              []string
	Pooler, Listener, MovingSource        bool
	MovingName, Connects                  bool
	BusyConns                             int64
	MaxConns, BackgroundConns             int
	Epoch                                 time.Time
	Interval, Timeout, Lifetime, IdleTime time.Duration
	Bursts, MayHang, Peaks, Idle          bool
}

type program struct {
	config
	app   *ha.App
	mux   *http.ServeMux
	loops []func(context.Context) // run while the program serves

	router          *dbrouter.Router       // nil with another kind of pool
	db              *sql.DB                // takes the application's statements
	pool            *sql.DB                // is db, or the master's pool of a router
	stats           func() sql.DBStats     // of the connections behind pool
	backgroundStats func() sql.DBStats     // nil with one pool
	borrowed        atomic.Int64           // see borrow
	source          atomic.Pointer[string] // see connector
	host            atomic.Pointer[net.IP] // see resolveName

	elector         *election.Elector
	mutex, ownMutex *election.Mutex
	files           *filestore.Store
	hub             *wsfanout.Hub
	outbox          *outbox.Outbox
	runner          *jobs.Runner
	slowJobs        atomic.Int64 // that run on this node
	purchases       atomic.Int64 // that this node has begun
	logs            *console.Logs
	token           string // of the console

	inFlight map[string]func() int // the library's counts; see drain
	polling  context.Context       // of the long polls
	endPolls func()

	output  sync.Mutex
	service service
}

// options has the steps that set up the App's options. redis.go adds one.
var options = []func(*program, context.Context, *ha.Options){
	(*program).useBackgroundPool, (*program).useListener, (*program).keepLinksInTable,
}

var parts = []func(*program, context.Context){
	(*program).addQueries, (*program).addValues, (*program).addLimits, (*program).addCache,
	(*program).addFiles, (*program).addJobs, (*program).addMessages, (*program).addLeader,
	(*program).addMutex, (*program).addDuty, (*program).addReads, (*program).addShares,
	(*program).addSharedFiles, (*program).addStatuses, (*program).addTurns, (*program).addPages,
	(*program).addPeaks, (*program).addHealth, (*program).addForwarder,
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()

	p := &program{mux: http.NewServeMux(), inFlight: map[string]func() int{}}
	p.polling, p.endPolls = context.WithCancel(ctx)
	check(json.Unmarshal([]byte(os.Args[1]), &p.config))
	p.source.Store(&p.DSN)
	p.logs = console.NewLogs(logRecorder{slog.NewTextHandler(os.Stderr, nil), p}, nil)
	slog.SetDefault(slog.New(p.logs))
	commands := readCommands()
	if p.MovingName {
		p.resolveName()
	}

	opts := &ha.Options{ClusterAddr: p.ClusterAddr, Cluster: func(c *cluster.Config) { c.NodeName = p.Name }}
	for _, set := range options {
		set(p, ctx, opts)
	}
	if p.Idle {
		clusterName = p.Name
		parts = nil
	}
	p.open(ctx, opts)

	check(p.app.Migrate(ctx, p.migrate))
	for _, add := range parts {
		add(p, ctx)
	}
	check(p.app.Add(func(context.Context) error {
		go p.obey(ctx, commands)
		for _, loop := range p.loops {
			go loop(ctx)
		}
		<-ctx.Done()
		return nil
	}))

	var server *http.Server
	if p.isWeb() {
		server = &http.Server{Addr: p.Addr, Handler: p.mux}
	}
	if p.PeerAddr == "" {
		check(p.app.Serve(ctx, server))
	} else {
		check(p.serveBehindProxy(ctx, server))
	}
	p.recordLeftovers()
	if p.Connects {
		check(p.app.Close())
	}
}

func (p *program) isWeb() bool { return p.Addr != "" }

func check(err error) {
	if err != nil {
		log.New(os.Stderr, "", log.Ltime).Fatal(err) // The default logger would write a record.
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}
