package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	// The database/sql drivers of SqlSettings.DriverName.
	_ "github.com/go-sql-driver/mysql"
	_ "github.com/lib/pq"
	_ "modernc.org/sqlite"

	"github.com/nines-go/nines/cluster"
	"github.com/nines-go/nines/cluster/config"
	"github.com/nines-go/nines/cluster/console"
	"github.com/nines-go/nines/dbrouter"
	"github.com/nines-go/nines/election"
	"github.com/nines-go/nines/examples/chat/internal/api"
	"github.com/nines-go/nines/examples/chat/internal/settings"
	"github.com/nines-go/nines/examples/chat/internal/store"
	"github.com/nines-go/nines/filestore"
	"github.com/nines-go/nines/filestore/mirror"
	"github.com/nines-go/nines/jobs"
	"github.com/nines-go/nines/wsfanout"
	"github.com/nines-go/nines/wsfanout/outbox"
)

// What the nodes tell each other and the console shows.
const (
	Version = "0.1.0"
	Schema  = 2
)

// drainTimeout bounds a graceful end.
const drainTimeout = 30 * time.Second

// Options are what is not configuration.
type Options struct {
	Network cluster.Network   // of the cluster's traffic; nil is the host's
	Demo    bool              // sign-in by name alone, /demo/state, a heartbeat job, the console's buttons without a token
	Ready   func(addr string) // called once, when the server takes work for the first time, with its HTTP address
	Logger  *slog.Logger      // nil: stderr, as LogSettings say
	Reload  <-chan os.Signal  // the configuration is read again on each
}

// Server is one running chat server.
type Server struct {
	config *config.Store[settings.Config] // what holds now
	cfg    settings.Config                // what held at the start: for settings that are not live
	inUse  inUse
	opts   Options
	log    *slog.Logger
	logs   *console.Logs

	db      *dbrouter.Router
	store   *store.Store
	files   *filestore.Store
	exports *filestore.Store // nil: nothing is exported
	node    *cluster.Node
	tls     *cluster.TLS // nil without mutual TLS
	lead    *election.Elector
	hub     *wsfanout.Hub
	outbox  *outbox.Outbox
	work    *jobs.Runner
	proof   *filestore.Proof
	page    *console.Handler

	extensions   *mirror.Mirror
	extensionDir string // of this process alone

	api      *api.API
	deleted  atomic.Int64 // messages that the retention job deleted here
	others   atomic.Pointer[otherServers]
	draining atomic.Bool
	closing  chan struct{} // closed when streams must end
}

// part is what Run starts and ends.
type part interface {
	Run(ctx context.Context) error
	Shutdown(ctx context.Context) error
}

// Run serves until stop is closed or a part fails, ends gracefully and returns; nil when asked to stop. ctx is the hard stop. An error is one
// sentence a fault, without passwords.
func Run(ctx context.Context, stop <-chan struct{}, src settings.Source, opts Options) error {
	conf, logs, err := src.OpenWithLogs(opts.Logger)
	if err != nil {
		return err
	}
	log := slog.New(logs)
	settings.LogIgnored(log, conf)
	opening, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() {
		select {
		case <-stop:
			cancel()
		case <-opening.Done():
		}
	})
	s := &Server{
		config: conf, cfg: *conf.Get(), inUse: inUse{cfg: conf.Get()}, opts: opts, log: log, logs: logs,
		closing: make(chan struct{}),
	}
	listener, err := s.open(opening)
	asked := isClosed(stop)
	cancel()
	wg.Wait()
	if err != nil {
		if asked {
			return nil
		}
		return err
	}
	return s.serve(ctx, stop, listener)
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// serve runs all parts and ends them in order.
func (s *Server) serve(ctx context.Context, stop <-chan struct{}, listener net.Listener) error {
	web := &http.Server{
		Handler: s.handler(), ReadHeaderTimeout: 5 * time.Second, MaxHeaderBytes: 64 << 10,
		ReadTimeout: time.Duration(s.cfg.ServiceSettings.ReadTimeout) * time.Second,
		IdleTimeout: time.Duration(s.cfg.ServiceSettings.IdleTimeout) * time.Second,
		ErrorLog:    slog.NewLogLogger(s.log.Handler(), slog.LevelDebug),
	}
	web.RegisterOnShutdown(func() { close(s.closing) })

	run, failed := errgroup.WithContext(ctx) // not the signal's: a signal drains, a failed part stops the rest
	for name, p := range map[string]part{"cluster": s.node, "files": s.proof, "election": s.lead, "sockets": s.hub, "outbox": s.outbox, "jobs": s.work, "configuration": s.config, "extensions": s.extensions} {
		run.Go(func() error {
			if err := p.Run(failed); err != nil {
				return fmt.Errorf("%s: %w", name, err)
			}
			return nil
		})
	}
	run.Go(func() error {
		if err := web.Serve(listener); !errors.Is(err, http.ErrServerClosed) {
			return fmt.Errorf("http: %w", err)
		}
		return nil // or the group would cut the others while they drain
	})
	watching, watched := context.WithCancel(failed)
	run.Go(func() error { s.announce(watching, listener.Addr().String()); return nil })
	run.Go(func() error { s.follow(watching); return nil })
	run.Go(func() error { s.api.FollowExtensions(watching); return nil })
	if !s.cfg.ClusterSettings.Enable {
		run.Go(func() error { s.watchOtherServers(watching); return nil })
	}

	select {
	case <-stop:
	case <-failed.Done():
	}
	watched()
	s.draining.Store(true)
	s.log.Info("server drains")
	bye, cancel := context.WithTimeout(context.WithoutCancel(ctx), drainTimeout)
	defer cancel()
	// Readiness turns false, leadership is handed over, the proxy looks elsewhere.
	if err := s.node.Drain(bye); err != nil {
		s.log.Warn("not all servers know that this one stops", "error", err) // they will see it; it stops as gently as it can
	}
	var err error
	// Requests end before the hub does: what they have stored is still published.
	for _, p := range []interface{ Shutdown(context.Context) error }{s.config, s.work, web, s.extensions, s.outbox, s.hub, s.lead, s.proof, s.node} {
		err = errors.Join(err, p.Shutdown(bye))
	}
	if cause := run.Wait(); cause != nil {
		err = cause // what follows from it is of no use to the reader
	}
	err = errors.Join(err, s.closeStores())
	s.log.Info("server stopped")
	return err
}

// announce tells once that the server takes work.
func (s *Server) announce(ctx context.Context, addr string) {
	if s.node.WaitReady(ctx) != nil {
		return
	}
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for s.page.Ready(ctx) != nil {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
	s.log.Info("server ready", "addr", addr, "node_id", s.node.ID())
	if s.opts.Ready != nil {
		s.opts.Ready(addr)
	}
}

func (s *Server) closeStores() error {
	var err error
	if s.exports != nil {
		err = s.exports.Close()
	}
	if s.files != nil {
		err = errors.Join(err, s.files.Close())
	}
	if s.db != nil {
		err = errors.Join(err, s.db.Close())
	}
	if s.extensionDir != "" {
		err = errors.Join(err, os.RemoveAll(s.extensionDir))
	}
	return err
}

func (s *Server) nodeName() string {
	host, _ := os.Hostname()
	return cmp.Or(s.cfg.ClusterSettings.NodeName, host)
}
