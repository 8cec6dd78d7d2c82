package server

import (
	"context"
	"net/netip"
	"strings"
	"time"

	"github.com/nines-go/nines/examples/chat/internal/settings"
)

// isPlaceholder reports whether host is what a server without a port registers as its address.
func isPlaceholder(host string) bool {
	addr, err := netip.ParseAddr(host)
	return err == nil && netip.MustParsePrefix("100::/64").Contains(addr)
}

// unreachablePort returns the level of the finding that another server's port cannot be reached.
func (s *Server) unreachablePort() string {
	if s.cfg.ClusterSettings.Links == settings.LinksFallback {
		return findingWarn
	}
	return findingFail
}

// watchOtherServers finds other servers on the database of a server that runs without a cluster.
// Every server has a job runner with a heartbeat. Only a heartbeat that advances counts, because a
// crashed predecessor leaves its row behind.
func (s *Server) watchOtherServers(ctx context.Context) error {
	tick := time.NewTicker(500 * time.Millisecond)
	defer tick.Stop()

	var firstSeen map[string]time.Time
	for {
		var hosts otherServers
		present := map[string]time.Time{}
		for _, n := range s.work.Stats().Nodes {
			first, known := firstSeen[n.Node]
			if !known {
				first = n.Seen
			}
			present[n.Node] = first
			if n.Node != "" && n.Node != s.node.ID() && !n.Seen.Equal(first) {
				hosts = append(hosts, n.Host)
			}
		}
		firstSeen = present

		old := s.others.Swap(&hosts)
		if len(hosts) > 0 && len(*old) == 0 {
			s.log.Error("another server uses this database", "hosts", []string(hosts), "remedy", hosts.Remedy())
		}

		select {
		case <-tick.C:
		case <-ctx.Done():
			return nil
		}
	}
}

// checkAlone fails while watchOtherServers sees another server.
func (s *Server) checkAlone(context.Context) error {
	if hosts := s.others.Load(); hosts != nil && len(*hosts) > 0 {
		return *hosts
	}
	return nil
}

// otherServers is an error that lists their hosts.
type otherServers []string

func (o otherServers) Error() string {
	return "another server uses this database (on " + strings.Join(o, ", ") +
		"), and its users do not receive this server's messages"
}

func (otherServers) Remedy() string {
	return "set ClusterSettings.Enable on all servers, or stop the others"
}
