package api

import (
	"net"
	"net/http"
	"net/netip"
	"strings"
)

// clientAddresses identifies clients. It believes X-Forwarded-* only as far as trusted proxies
// added it.
type clientAddresses struct{ trusted []netip.Prefix }

func (c clientAddresses) isTrusted(addr netip.Addr) bool {
	for _, p := range c.trusted {
		if p.Contains(addr) {
			return true
		}
	}
	return false
}

func peer(r *http.Request) netip.Addr {
	host, _, err := net.SplitHostPort(r.RemoteAddr)
	if err != nil {
		return netip.Addr{}
	}
	addr, _ := netip.ParseAddr(host)
	return addr.Unmap().WithZone("")
}

// client returns the last address of a request's path that is not a trusted proxy.
func (c clientAddresses) client(r *http.Request) string {
	addr := peer(r)
	hops := strings.Split(strings.Join(r.Header.Values("X-Forwarded-For"), ","), ",")
	for i := len(hops) - 1; i >= 0 && c.isTrusted(addr); i-- {
		text := strings.TrimSpace(hops[i])
		if host, _, err := net.SplitHostPort(text); err == nil { // Some proxies add the client's port.
			text = host
		}
		hop, err := netip.ParseAddr(text)
		if err != nil {
			break
		}
		addr = hop.Unmap()
	}
	return addr.String()
}

// network returns the client's address, or its /64 for IPv6, which one customer usually has.
func (c clientAddresses) network(r *http.Request) string {
	text := c.client(r)
	if addr, err := netip.ParseAddr(text); err == nil && addr.Is6() {
		if p, err := addr.WithZone("").Prefix(64); err == nil {
			return p.String()
		}
	}
	return text
}

// secure reports whether the client uses HTTPS.
func (c clientAddresses) secure(r *http.Request) bool {
	return r.TLS != nil || (c.isTrusted(peer(r)) && strings.EqualFold(r.Header.Get("X-Forwarded-Proto"), "https"))
}
