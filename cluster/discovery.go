package cluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"time"
)

// Discovery is how nodes find each other. A Node makes one call at a time and retries after errors.
// Calls may take several seconds.
type Discovery interface {
	// Register adds an entry, or replaces the one with the same ID.
	Register(ctx context.Context, e Entry) error
	// Heartbeat advances the LastPingAt of an entry. It is called every minute, and every second
	// during a suspected split. After an error the Node registers again.
	Heartbeat(ctx context.Context, id string) error
	// Seeds returns the entries of a cluster, which may include the caller's own. If they have IDs,
	// it must return all of them, because unlisted processes are refused.
	Seeds(ctx context.Context, clusterName string) ([]Entry, error)
	// Deregister removes the entry of a process that has ended.
	Deregister(ctx context.Context, id string) error
}

// Entry is one row of discovery. Only Hostname is required.
type Entry struct {
	ID          string    // the process's ID; empty if only an address is known
	Type        string    // always "nines"
	ClusterName string    // the process's Config.ClusterName
	Hostname    string    // an IP address or a name
	GossipPort  int       // the port for TCP and UDP; 0 means that of the node that reads the entry
	Port        int       // the process's Config.ServicePort, or 0
	CreateAt    time.Time // the time of registration
	LastPingAt  time.Time // the last renewal by the storage's clock; only differences matter
}

// staticList implements StaticDiscovery. An entry with port -1 is an invalid address, which
// validate reports.
type staticList struct{ entries []Entry }

// StaticDiscovery returns a Discovery with a fixed list of addresses, each "host" or "host:port".
// The list may include the node's own address and nodes that are not running, so all nodes can use
// the same one.
func StaticDiscovery(addrs ...string) Discovery {
	s := &staticList{}
	for _, a := range addrs {
		host, port, err := splitAddr(strings.TrimSpace(a))
		if err != nil || host == "" {
			s.entries = append(s.entries, Entry{Hostname: a, GossipPort: -1})
			continue
		}
		s.entries = append(s.entries, Entry{Hostname: host, GossipPort: max(port, 0)})
	}
	return s
}

func (s *staticList) validate() error {
	var errs []error
	for _, e := range s.entries {
		if e.GossipPort < 0 {
			errs = append(errs, fmt.Errorf("static address %q is not \"host\" or \"host:port\"", e.Hostname))
		}
	}
	return errors.Join(errs...)
}

func (s *staticList) Register(context.Context, Entry) error    { return nil }
func (s *staticList) Heartbeat(context.Context, string) error  { return nil }
func (s *staticList) Deregister(context.Context, string) error { return nil }
func (s *staticList) Seeds(context.Context, string) ([]Entry, error) {
	return append([]Entry(nil), s.entries...), nil
}

// dnsDiscovery implements DNSDiscovery.
type dnsDiscovery struct {
	name     string
	resolver *net.Resolver
}

// DNSDiscovery returns a Discovery that looks up name on each read. For "host" or "host:port" it
// uses the A and AAAA records, such as those of a headless service. For "_service._proto.name" it
// uses the SRV records, which include the ports.
func DNSDiscovery(name string) Discovery {
	return &dnsDiscovery{name: strings.TrimSpace(name), resolver: net.DefaultResolver}
}

func (d *dnsDiscovery) validate() error {
	host, _, err := splitAddr(d.name)
	if err != nil || host == "" {
		return fmt.Errorf("DNS name %q is not \"host\", \"host:port\" or \"_service._proto.host\"", d.name)
	}
	return nil
}

func (d *dnsDiscovery) Register(context.Context, Entry) error    { return nil }
func (d *dnsDiscovery) Heartbeat(context.Context, string) error  { return nil }
func (d *dnsDiscovery) Deregister(context.Context, string) error { return nil }

func (d *dnsDiscovery) Seeds(ctx context.Context, _ string) ([]Entry, error) {
	var entries []Entry
	if strings.HasPrefix(d.name, "_") {
		_, records, err := d.resolver.LookupSRV(ctx, "", "", d.name)
		if err != nil {
			return nil, fmt.Errorf("cluster: look up SRV %q: %w", d.name, err)
		}
		for _, r := range records {
			entries = append(entries, Entry{Hostname: strings.TrimSuffix(r.Target, "."), GossipPort: int(r.Port)})
		}
		return entries, nil
	}

	host, port, err := splitAddr(d.name)
	if err != nil {
		return nil, err
	}
	addrs, err := d.resolver.LookupHost(ctx, host)
	if err != nil {
		return nil, fmt.Errorf("cluster: look up %q: %w", host, err)
	}

	for _, a := range addrs {
		entries = append(entries, Entry{Hostname: a, GossipPort: max(port, 0)})
	}
	return entries, nil
}

// addr returns the entry's address with the default port filled in.
func (e Entry) addr(defaultPort int) string {
	port := e.GossipPort
	if port <= 0 {
		port = defaultPort
	}
	return net.JoinHostPort(e.Hostname, strconv.Itoa(port))
}
