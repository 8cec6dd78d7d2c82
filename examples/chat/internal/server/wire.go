package server

import (
	"cmp"
	"context"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"time"

	"github.com/nines-go/nines"
	"github.com/nines-go/nines/cluster"
	"github.com/nines-go/nines/cluster/console"
	"github.com/nines-go/nines/election"
	"github.com/nines-go/nines/examples/chat/internal/api"
	"github.com/nines-go/nines/examples/chat/internal/warning"
	"github.com/nines-go/nines/filestore"
	"github.com/nines-go/nines/ha"
	"github.com/nines-go/nines/jobs"
	"github.com/nines-go/nines/wsfanout"
	"github.com/nines-go/nines/wsfanout/outbox"
)

// wire asks package ha for the parts that make the server highly available, on the database and the
// file store that open has checked. It starts none of them.
func (s *Server) wire(ctx context.Context, addr net.Addr) (err error) {
	// There is no BackgroundDB, because SqlSettings.MaxOpenConns is all that a server may open.
	s.app, err = ha.Open(ctx, s.db, cmp.Or(s.cfg.ClusterSettings.ClusterName, "chat"), &ha.Options{
		Logger:  s.log,
		Cluster: func(cfg *cluster.Config) { *cfg = s.nodeConfig(cfg.Discovery, addr) },

		NoDirectLinks: true, // Links: "sql" promises that the servers do not connect to each other.
	})
	if err != nil {
		return cmp.Or(s.cfg.ClusterSettings.Check(), s.schemaError(err))
	}
	s.node = s.app.Node()

	work := s.cfg.JobSettings
	if s.lead, err = s.app.Elector(&election.Config{NonCandidate: !work.RunScheduler}); err != nil {
		return err
	}
	s.work, err = s.app.Jobs(&jobs.Config{Leader: s.lead, NoWorkers: !work.RunJobs, NoScheduler: !work.RunScheduler})
	if err != nil {
		return err
	}

	access, err := api.NewAccess(s.app, s.store)
	if err != nil {
		return err
	}
	if s.hub, err = s.app.Hub(s.hubConfig(access)); err != nil {
		return err
	}
	box, err := s.app.Outbox(ctx, &outbox.Config{Retention: time.Minute})
	if err != nil {
		return err
	}
	s.stretch(s.node, s.lead, s.work, s.hub, box)

	if err = s.openLimiter(ctx); err != nil {
		return err
	}

	if _, err = s.app.Files(ctx, s.files); err != nil {
		return err
	}
	for _, part := range s.app.Parts() {
		if proof, ok := part.(*filestore.Proof); ok {
			s.proof = proof
		}
	}
	if err = s.openExtensions(); err != nil {
		return err
	}

	directory, err := s.openLDAP(ctx)
	if err != nil {
		return err
	}
	s.openSearch()

	s.api, err = api.New(api.Deps{
		Config:     s.config.Get,
		Access:     access,
		Node:       s.node,
		DB:         s.db,
		Files:      s.files,
		Hub:        s.hub,
		Outbox:     box,
		Extensions: s.extensions,
		Log:        s.log,
		Version:    Version,
		Demo:       s.opts.Demo,
		Limiter:    s.limiter.current.Load,
		LDAP:       directory,
		Search:     s.search,
	})
	if err != nil {
		return err
	}
	if err = s.addJobs(); err != nil {
		return err
	}

	page := console.Config{
		Cards:        s.cards(),
		Logs:         s.logs.Console,
		EditSettings: true,
		AllowActions: true,
		ProtectData:  s.cfg.ServiceSettings.ConsoleProtectData,
		Authorize:    s.checkToken,
	}
	s.stretch(&page)
	s.page = s.app.Console(page)
	s.probes = s.app.Health()

	return s.addOwnParts(addr)
}

// addOwnParts has the App run the parts that it has not created.
func (s *Server) addOwnParts(addr net.Addr) error {
	parts := []any{
		s, liveConfig{s.config, s}, s.extensions, s.limiter, s.follow, s.api.FollowExtensions,
		func(ctx context.Context) error { return s.announce(ctx, addr) },
	}
	if s.search != nil {
		parts = append(parts, s.search.Watch)
	}
	if !s.cfg.ClusterSettings.Enable {
		parts = append(parts, s.watchOtherServers)
	}

	if s.opts.Extend != nil {
		if run, err := s.opts.Extend(s.db, s.node, s.lead, s.work); err != nil {
			return err
		} else if run != nil {
			parts = append(parts, run)
		}
	}
	return s.app.Add(parts...)
}

// stretch lengthens the failure timeouts of parts if a test has asked for that.
func (s *Server) stretch(parts ...any) {
	if s.opts.Slack != nil {
		s.opts.Slack.Timeouts(parts...)
	}
}

// serve runs the parts and the HTTP server until ctx ends or one of them fails.
func (s *Server) serve(ctx context.Context, listener net.Listener) error {
	web := &http.Server{
		Handler:           s.handler(),
		ReadHeaderTimeout: 5 * time.Second,
		MaxHeaderBytes:    64 << 10,
		ReadTimeout:       time.Duration(s.cfg.ServiceSettings.ReadTimeout) * time.Second,
		IdleTimeout:       time.Duration(s.cfg.ServiceSettings.IdleTimeout) * time.Second,
		ErrorLog:          slog.NewLogLogger(s.log.Handler(), slog.LevelDebug),
	}
	web.RegisterOnShutdown(func() { close(s.closing) })
	return s.app.Run(ctx, nines.Config{
		Server:          web,
		Listener:        listener,
		DrainDelay:      s.opts.DrainDelay,
		ShutdownTimeout: 30 * time.Second,
	})
}

// nodeConfig replaces the configuration that package ha would give the node, because ClusterSettings
// also choose whether there is a cluster, and which links it has.
func (s *Server) nodeConfig(discovery cluster.Discovery, service net.Addr) cluster.Config {
	cfg := s.cfg.ClusterSettings.NodeConfig()
	cfg.Version = Version
	cfg.Schema = Schema
	if s.cfg.ClusterSettings.Enable {
		cfg.Discovery = discovery
		cfg.TLS = s.tls
		cfg.Network = s.opts.Network
		cfg.SQLLinks = s.cfg.ClusterSettings.SQLLinks(s.db.Master())
		if tcp, ok := service.(*net.TCPAddr); ok {
			cfg.ServicePort = tcp.Port
		}
	}
	return cfg
}

func (s *Server) hubConfig(access *api.Access) *wsfanout.Config {
	cfg := &wsfanout.Config{
		Authenticate: access.Authenticate,
		Reauthorize:  access.Reauthorize,
		Authorize:    access.Authorize,
		FillGap:      access.FillGap,
		Node:         s.nodeName(),
		Version:      Version,
		MaxConns:     s.cfg.ServiceSettings.MaxSockets,
		MaxPresence:  5000, // above that, no user is shown as away
		OnMessage: func(ctx context.Context, c *wsfanout.Conn, topic string, data []byte) error {
			return s.api.OnMessage(ctx, c, topic, data) // the API is created after the hub
		},
	}

	for _, origin := range s.cfg.ServiceSettings.Origins() {
		if u, err := url.Parse(origin); err == nil {
			cfg.Origins = append(cfg.Origins, u.Host)
		}
	}
	return cfg
}

// cards returns the server's additions to the console's standard cards.
func (s *Server) cards() []console.Card {
	cards := []console.Card{
		{
			Name:  "database",
			Check: s.checkDatabase,
			Actions: []console.Action{{
				Name: "fail over",
				Run:  s.failOver,
				Ask:  "part of the replica's address, or nothing for the most up-to-date replica",
			}},
		},
		console.Of("files", s.files.Stats, s.proof.Check),
		s.extensionCard(),
		console.Of("chat", s.figures, s.check).WithReadiness(console.Required),
	}

	if x := s.search; x != nil {
		cards = append(cards, console.Of("search", x.Stats, x.Check).WithReadiness(console.Advisory))
	}
	if s.cfg.LdapSettings.Enable {
		cards = append(cards, console.Card{Name: "ldap", Check: s.checkLDAP, Readiness: console.Advisory})
	}
	if f := s.logs.File; f != nil {
		cards = append(cards, console.Of("log file", f.Stats, s.checkLogFile).WithReadiness(console.Advisory))
	}
	if !s.cfg.ClusterSettings.Enable {
		alone := console.Card{Name: "standalone", Check: s.checkAlone, Readiness: console.Advisory}
		cards = append(cards, alone)
	}
	return append(cards, s.degraded...)
}

// degrade reports a feature that the server has started without, because of a setting that takes
// effect only at the start. Its card is amber until a restart.
func (s *Server) degrade(card string, err error, remedy string) {
	s.log.Warn("a feature is limited", "feature", card, "error", err, "remedy", remedy)
	check := func(context.Context) error { return warning.New(err, remedy) }
	s.degraded = append(s.degraded, console.Card{Name: card, Check: check, Readiness: console.Advisory})
}

func (s *Server) checkLogFile(ctx context.Context) error {
	if err := s.config.Get().LogSettings.CheckFileLevel(); err != nil {
		return warning.New(err, "the file has the level INFO until you change the setting and reload")
	}
	return s.logs.File.Check(ctx)
}
