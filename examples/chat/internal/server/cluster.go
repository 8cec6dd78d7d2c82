package server

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"strconv"
	"strings"
	"time"

	"github.com/nines-go/nines/cluster"
)

// validateMembership checks the settings for address choice, cluster size and mutual TLS.
func (c ClusterSettings) validateMembership(bad fault) {
	for _, cidr := range c.AdvertiseCIDRs {
		if _, _, err := net.ParseCIDR(cidr); err != nil {
			bad("ClusterSettings.AdvertiseCIDRs", is(cidr)+" is not a network", `write it as "10.0.0.0/8"`)
		}
	}
	if c.MinMembers < 0 {
		bad("ClusterSettings.MinMembers", is(strconv.Itoa(c.MinMembers))+" is negative", "use 0 for any size")
	}
	if c.ForgetAfter < 0 {
		bad("ClusterSettings.ForgetAfter", is(c.ForgetAfter.String())+" is negative", "use 0 for the default")
	}
	switch {
	case c.TLSCertFile+c.TLSKeyFile+c.TLSCAFile == "" && len(c.TLSNames) == 0:
	case c.TLSCertFile == "" || c.TLSKeyFile == "" || c.TLSCAFile == "":
		bad("ClusterSettings.TLSCertFile, TLSKeyFile and TLSCAFile", "are not all set", "mutual TLS needs all three")
	case !c.EnableGossipEncryption:
		bad("ClusterSettings.EnableGossipEncryption", "false contradicts TLSCertFile", "mutual TLS needs EncryptionKeys too")
	}
}

// nodeConfig returns the part of the node's configuration that needs no files or database.
func (c ClusterSettings) nodeConfig() cluster.Config {
	node := cluster.Config{
		Single: !c.Enable, ClusterName: c.ClusterName, NodeName: c.NodeName, Zone: c.Zone,
		Version: Version, Schema: Schema,
	}
	if c.Enable {
		node.Keys, node.InsecureNoKeys = keysOf(c), !c.EnableGossipEncryption
		node.BindAddr, node.GossipPort = c.gossipAddr()
		node.AdvertiseAddr, node.OverrideHostname = c.AdvertiseAddress, c.OverrideHostname
		node.NetworkInterface, node.UseHostname = c.NetworkInterface, !c.UseIPAddress
		node.AdvertiseCIDRs, node.MinMembers, node.ForgetAfter = c.AdvertiseCIDRs, c.MinMembers, c.ForgetAfter
	}
	return node
}

// Check returns the error that creating the node would cause at startup. It opens no sockets.
func (c ClusterSettings) Check() (err error) {
	node := c.nodeConfig()
	node.Discovery = cluster.StaticDiscovery()
	if node.TLS, err = c.loadTLS(nil); err != nil {
		return err
	}
	if _, err := cluster.New(node); err != nil {
		return fmt.Errorf("ClusterSettings: %w", err)
	}
	return nil
}

// loadTLS reads the files for mutual TLS. It returns nil if mutual TLS is off.
func (c ClusterSettings) loadTLS(log *slog.Logger) (*cluster.TLS, error) {
	if !c.Enable || c.TLSCertFile == "" {
		return nil, nil
	}
	t, err := cluster.LoadTLS(cluster.TLSFiles{
		CertFile: c.TLSCertFile, KeyFile: c.TLSKeyFile, CAFile: c.TLSCAFile, Logger: log,
	})
	if err != nil {
		return nil, fmt.Errorf("ClusterSettings.TLSCertFile, TLSKeyFile or TLSCAFile cannot be used (%w): "+
			"give PEM files that this process may read", err)
	}
	t.Names = c.TLSNames
	return t, nil
}

// watchOtherServers finds other servers on the database of a server that runs without a cluster.
// Every server has a job runner with a heartbeat. Only a heartbeat that advances counts, because a
// crashed predecessor leaves its row behind.
func (s *Server) watchOtherServers(ctx context.Context) {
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
		if old := s.others.Swap(&hosts); len(hosts) > 0 && len(*old) == 0 {
			s.log.Error("another server uses this database", "hosts", []string(hosts), "remedy", hosts.Remedy())
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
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
