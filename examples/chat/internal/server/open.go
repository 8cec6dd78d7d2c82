package server

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/nines-go/nines/cluster"
	"github.com/nines-go/nines/dbrouter"
	"github.com/nines-go/nines/election"
	"github.com/nines-go/nines/examples/chat/internal/api"
	"github.com/nines-go/nines/examples/chat/internal/settings"
	"github.com/nines-go/nines/examples/chat/internal/store"
	"github.com/nines-go/nines/filestore"
	"github.com/nines-go/nines/jobs"
	"github.com/nines-go/nines/wsfanout"
	"github.com/nines-go/nines/wsfanout/outbox"
)

// open takes the ports, opens database and files and makes all parts, in the order in which a fault costs least. When it fails nothing is left
// behind.
func (s *Server) open(ctx context.Context) (listener net.Listener, err error) {
	defer func() {
		if err != nil {
			_ = s.closeStores()
			if listener != nil {
				listener.Close()
			}
		}
	}()
	if listener, err = s.listen(ctx); err != nil {
		return nil, err
	}
	if err = s.tryGossip(ctx); err != nil {
		return listener, err
	}
	if s.tls, err = s.cfg.ClusterSettings.LoadTLS(s.log); err != nil {
		return listener, err
	}
	if err = s.tryNames(ctx); err != nil {
		return listener, err
	}
	if s.cfg.FileSettings.DriverName == settings.DriverS3 { // leaves nothing in the bucket
		s.files, err = s.cfg.FileSettings.Open(ctx, s.log)
	} else {
		err = tryDirectory(s.cfg.FileSettings.Directory)
	}
	if err != nil {
		return listener, err
	}
	if err = s.openDatabase(ctx); err != nil {
		return listener, err
	}
	if s.files == nil {
		if s.files, err = s.cfg.FileSettings.Open(ctx, s.log); err != nil {
			return listener, err
		}
	}
	if s.cfg.MessageExportSettings.EnableExport {
		if s.exports, err = s.cfg.FileSettings.OpenExports(ctx, s.files, s.log); err != nil {
			return listener, err
		}
	}
	return listener, s.wire(ctx, listener)
}

func (s *Server) listen(ctx context.Context) (net.Listener, error) {
	addr := s.cfg.ServiceSettings.ListenAddress
	var lc net.ListenConfig
	l, err := lc.Listen(ctx, "tcp", addr)
	if err != nil {
		return nil, fmt.Errorf("ServiceSettings.ListenAddress %q cannot be listened on (%v): %s", addr, settings.Cause(err), portRemedy(err))
	}
	return l, nil
}

func portRemedy(err error) string {
	switch {
	case errors.Is(err, syscall.EADDRINUSE):
		return "stop the program that has the port, or choose another one"
	case errors.Is(err, syscall.EACCES):
		return "choose a port above 1023"
	}
	return "choose an address of this host"
}

// tryGossip takes the cluster's port and gives it back, so that a taken one is told before anything is created.
func (s *Server) tryGossip(ctx context.Context) error {
	c := s.cfg.ClusterSettings
	if !c.Enable {
		return nil
	}
	addr, port := c.GossipAddr()
	if port > 0 {
		addr = net.JoinHostPort(addr, strconv.Itoa(port))
	}
	var lc net.ListenConfig
	l, err := lc.Listen(ctx, "tcp", addr)
	if err == nil {
		l.Close()
		var p net.PacketConn
		if p, err = lc.ListenPacket(ctx, "udp", addr); err == nil {
			p.Close()
			return nil
		}
	}
	return fmt.Errorf("ClusterSettings.GossipPort %d (BindAddress %q) cannot be listened on (%v): %s", c.GossipPort, c.BindAddress, settings.Cause(err), portRemedy(err))
}

// tryNames resolves the names that the other servers are to be told, so that a wrong one is told before anything is created.
func (s *Server) tryNames(ctx context.Context) error {
	c := s.cfg.ClusterSettings
	if !c.Enable {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, openTimeout)
	defer cancel()
	for setting, name := range map[string]string{"AdvertiseAddress": c.AdvertiseAddress, "OverrideHostname": c.OverrideHostname} {
		if host, _, err := net.SplitHostPort(name); err == nil {
			name = host
		}
		if name == "" {
			continue
		}
		if _, err := net.DefaultResolver.LookupHost(ctx, name); err != nil {
			return fmt.Errorf("ClusterSettings.%s %q cannot be resolved (%v): give an address, or a name that the other servers know", setting, name, settings.Cause(err))
		}
	}
	return nil
}

// tryDirectory reports why dir cannot be written. It is not made when it is missing: that is more often a disk that is not mounted.
func tryDirectory(dir string) error {
	remedy := "give a directory that this process may write and that all servers share"
	bad := func(err error) error {
		return fmt.Errorf("FileSettings.Directory %q cannot be written (%v): %s", dir, settings.Cause(err), remedy)
	}
	info, err := os.Stat(dir)
	if errors.Is(err, os.ErrNotExist) {
		remedy = "create it, or mount the disk that holds it"
	}
	if err == nil && !info.IsDir() {
		err = syscall.ENOTDIR
	}
	if err != nil {
		return bad(err)
	}
	f, err := os.CreateTemp(dir, ".nines-try-")
	if err != nil {
		return bad(err)
	}
	f.Close()
	if err := os.Remove(f.Name()); err != nil {
		return bad(err)
	}
	return nil
}

// openTimeout bounds all of the database's opening and migrating.
const openTimeout = 14 * time.Second

func (s *Server) openDatabase(ctx context.Context) (err error) {
	ctx, cancel := context.WithTimeout(ctx, openTimeout)
	defer cancel()
	if s.db, err = dbrouter.Open(ctx, s.cfg.SqlSettings.RouterConfig(s.log)); err != nil {
		return &databaseError{err}
	}
	s.store = store.New(s.db)
	if err := s.store.Migrate(ctx); err != nil {
		return fmt.Errorf("SqlSettings.DataSource %q cannot be brought up to date (%w): let the user create tables there, and look for a process that holds them",
			dbrouter.Redact(s.cfg.SqlSettings.DataSource), err)
	}
	return nil
}

// databaseError says that it is about SqlSettings; dbrouter names the setting, its value and what to do.
type databaseError struct{ err error }

func (e *databaseError) Error() string {
	text := strings.TrimPrefix(e.err.Error(), "dbrouter: open: ")
	if strings.HasPrefix(text, "DataSource") {
		return "SqlSettings." + text
	}
	return "SqlSettings: " + text
}

func (e *databaseError) Unwrap() error { return e.err }

// wire makes the parts. Nothing of it starts anything.
func (s *Server) wire(ctx context.Context, listener net.Listener) (err error) {
	c := s.cfg
	node := c.ClusterSettings.NodeConfig()
	node.Logger, node.Version, node.Schema = s.log, Version, Schema
	if c.ClusterSettings.Enable {
		node.Discovery, node.TLS = cluster.SQLDiscovery(s.db.Master()), s.tls
		node.Network = s.opts.Network
		if tcp, ok := listener.Addr().(*net.TCPAddr); ok {
			node.ServicePort = tcp.Port
		}
	}
	if s.node, err = cluster.New(node); err != nil {
		return fmt.Errorf("ClusterSettings: %w", err)
	}
	if err = s.config.Attach(s.node); err != nil {
		return err
	}
	access, err := api.NewAccess(s.node, s.store)
	if err != nil {
		return err
	}
	if s.lead, err = election.New(election.Config{Members: s.node, DB: s.db.Master(), NonCandidate: !c.JobSettings.RunScheduler, Logger: s.log}); err != nil {
		return err
	}
	if s.hub, err = wsfanout.New(s.hubConfig(access)); err != nil {
		return err
	}
	s.outbox, err = outbox.Open(ctx, outbox.Config{DB: s.db.Master(), Hub: s.hub, Retention: time.Minute, Logger: s.log})
	if err != nil {
		return err
	}
	s.work, err = jobs.New(jobs.Config{
		DB: s.db.Master(), Leader: s.lead, Cluster: s.node, Logger: s.log,
		NoWorkers: !c.JobSettings.RunJobs, NoScheduler: !c.JobSettings.RunScheduler,
	})
	if err != nil {
		return err
	}
	if err := s.addJobs(); err != nil {
		return err
	}
	if s.proof, err = filestore.NewProof(filestore.ProofConfig{Store: s.files, Cluster: s.node, Logger: s.log}); err != nil {
		return err
	}
	if err = s.openExtensions(); err != nil {
		return err
	}
	s.api, err = api.New(api.Deps{
		Config: s.config.Get, Access: access, Node: s.node, DB: s.db, Files: s.files, Hub: s.hub, Outbox: s.outbox,
		Extensions: s.extensions, Log: s.log, Version: Version, Demo: s.opts.Demo,
	})
	if err != nil {
		return err
	}
	s.page, err = s.newConsole()
	return err
}

func (s *Server) hubConfig(access *api.Access) wsfanout.Config {
	cfg := wsfanout.Config{
		Authenticate: access.Authenticate, Reauthorize: access.Reauthorize, Authorize: access.Authorize,
		FillGap: access.FillGap, Logger: s.log, Node: s.nodeName(), Version: Version,
		MaxConns:    s.cfg.ServiceSettings.MaxSockets,
		MaxPresence: 5000, // above that, no user is shown as away
		OnMessage: func(ctx context.Context, c *wsfanout.Conn, topic string, data []byte) error {
			return s.api.OnMessage(ctx, c, topic, data) // the API is created after the hub
		},
	}
	for _, origin := range s.cfg.ServiceSettings.Origins() {
		if u, err := url.Parse(origin); err == nil {
			cfg.Origins = append(cfg.Origins, u.Host)
		}
	}
	if s.cfg.ClusterSettings.Enable {
		cfg.Transport = s.node
	}
	return cfg
}
