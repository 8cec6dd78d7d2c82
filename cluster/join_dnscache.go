package cluster

import (
	"context"
	"net"
	"sync"
	"time"
)

// A cached address is used without a lookup for dnsTTL. While lookups fail, it is used for up to
// dnsStaleTTL.
const (
	dnsTTL      = 5 * time.Second
	dnsStaleTTL = 24 * time.Hour
)

// dnsCache caches the addresses of peers' host names. It saves a lookup on each dial, and keeps
// peers reachable while the name server is down.
type dnsCache struct {
	resolver *net.Resolver

	mu      sync.Mutex
	entries map[string]dnsEntry
}

type dnsEntry struct {
	ip         net.IP
	resolvedAt time.Time
}

func newDNSCache() *dnsCache {
	return &dnsCache{resolver: net.DefaultResolver, entries: map[string]dnsEntry{}}
}

// lookup returns the address of host. If the lookup fails, it falls back to a stale cached address.
func (c *dnsCache) lookup(ctx context.Context, host string) (net.IP, error) {
	if ip := net.ParseIP(host); ip != nil {
		return ip, nil
	}

	c.mu.Lock()
	old, ok := c.entries[host]
	c.mu.Unlock()
	if ok && time.Since(old.resolvedAt) < dnsTTL {
		return old.ip, nil
	}

	ip, err := resolveIP(ctx, c.resolver, host)
	if err != nil {
		if ok && time.Since(old.resolvedAt) < dnsStaleTTL {
			return old.ip, nil
		}
		return nil, err
	}

	c.mu.Lock()
	c.entries[host] = dnsEntry{ip, time.Now()}
	c.mu.Unlock()
	return ip, nil
}

// resolvesTo reports whether host has a fresh cached address that, with port, is in addrs. It does
// no lookup.
func (c *dnsCache) resolvesTo(host string, addrs map[string]bool, port string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	x, ok := c.entries[host]
	return ok && time.Since(x.resolvedAt) < dnsTTL && addrs[net.JoinHostPort(x.ip.String(), port)]
}
