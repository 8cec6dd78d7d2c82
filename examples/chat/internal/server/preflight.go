package server

import (
	"context"
	"log/slog"
	"net"
	"strconv"
	"sync"
	"time"

	"github.com/nines-go/nines/dbrouter"
	"github.com/nines-go/nines/examples/chat/internal/settings"
)

// Preflight runs the doctor's checks for a server with this configuration on this machine, without
// starting one. It changes no table and no upload. An error means that the configuration is
// invalid.
func Preflight(ctx context.Context, src settings.Source) ([]Finding, error) {
	log := slog.New(slog.DiscardHandler)
	conf, err := src.Open(log)
	if err != nil {
		return nil, err
	}

	s := &Server{config: conf, cfg: *conf.Get(), log: log}
	d := &doctor{node: s.nodeName()}
	try := func(area string, err error, good string, args ...any) bool {
		if err != nil {
			d.add(area, findingFail, "", "%v", err)
			return false
		}
		d.add(area, findingOK, "", good, args...)
		return true
	}

	listener, err := s.listen(ctx)
	if try("ports", err, "%s is free for requests", s.cfg.ServiceSettings.ListenAddress) {
		listener.Close()
	}
	if c := s.cfg.ClusterSettings; c.Enable {
		if c.Links != settings.LinksSQL {
			try("ports", s.tryGossip(ctx), "%d is free for the other servers, over TCP and UDP", c.GossipPort)
		}
		if err := s.tryNames(ctx); err != nil {
			d.add("cluster", findingFail, "", "%v", err)
		}
	}

	if f := s.cfg.FileSettings; f.DriverName == settings.DriverS3 {
		files, err := f.Open(ctx, log)
		if try("files", err, "the bucket %s answers", f.AmazonS3Bucket) {
			files.Close()
		}
	} else if try("files", tryDirectory(f.Directory), "%s can be written", f.Directory) {
		s.examineDiskSpace(d)
	}

	s.preflightDatabase(ctx, d)
	s.examineSettings(d)
	examineHost(d)
	return d.sorted(), nil
}

// preflightDatabase examines the databases, and the servers that have registered there.
func (s *Server) preflightDatabase(ctx context.Context, d *doctor) {
	ctx, cancel := context.WithTimeout(ctx, openTimeout)
	defer cancel()
	db, err := dbrouter.Open(ctx, s.cfg.SqlSettings.RouterConfig(s.log))
	if err != nil {
		d.add("database", findingFail, "", "%v", &databaseError{err})
		return
	}
	defer db.Close()
	s.db = db

	var rows []struct {
		Name string `db:"clustername"`
		Host string `db:"hostname"`
		Port int    `db:"gossipport"`
		Ping int64  `db:"lastpingat"`
	}
	others := 0
	if s.cfg.ClusterSettings.Enable { // The query fails on a database that no server has used yet.
		_ = db.Master().SelectContext(ctx, &rows, `SELECT clustername, hostname, gossipport, lastpingat FROM ClusterDiscovery`)
	}

	var wg sync.WaitGroup
	for _, r := range rows {
		if r.Name != s.cfg.ClusterSettings.ClusterName || time.Since(time.UnixMilli(r.Ping)) > 2*time.Minute {
			continue
		}

		others++
		if s.cfg.ClusterSettings.Links == settings.LinksSQL || isPlaceholder(r.Host) {
			d.add("cluster", findingOK, "", "another server has registered, and is reached through the database")
			continue
		}
		wg.Go(func() {
			addr := net.JoinHostPort(r.Host, strconv.Itoa(r.Port))
			conn, err := (&net.Dialer{Timeout: 2 * time.Second}).DialContext(ctx, "tcp", addr)
			if err != nil {
				d.add("cluster", s.unreachablePort(), "let this port be reached over TCP and UDP from this host", "the server at %s cannot be reached over TCP: %v", addr, settings.Cause(err))
				return
			}
			conn.Close()
			d.add("cluster", findingOK, "", "the server at %s answers over TCP", addr)
		})
	}
	wg.Wait()

	if others == 0 && s.cfg.ClusterSettings.Enable {
		d.add("cluster", findingOK, "", "no other server of cluster %q has registered in the last minutes", s.cfg.ClusterSettings.ClusterName)
	}
	s.examineDatabases(ctx, d, others+1)
}
