package ratelimit

import (
	"net/http"
	"net/netip"
	"strconv"
	"strings"
	"time"
)

// Middleware returns HTTP middleware that applies the limit to each client separately. It answers a
// refused request with status 429 and a Retry-After header in whole seconds, rounded up. It panics
// if the limit is invalid or client is nil.
//
// A request's key is limit.Key, a space and the result of client. Pass [ForwardedFor] behind a load
// balancer, [RemoteAddr] without one, or a function that returns the user.
func (l *Limiter) Middleware(limit Limit, client func(*http.Request) string) func(http.Handler) http.Handler {
	if err := limit.validate(); err != nil {
		panic(err)
	}
	if client == nil {
		panic("ratelimit: Middleware needs a function that names the client: pass ratelimit.ForwardedFor " +
			"behind a load balancer, ratelimit.RemoteAddr without one, or a function that returns the user")
	}

	return func(next http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			own := limit
			own.Key += " " + client(r)
			switch result, err := l.Allow(r.Context(), own); {
			case err != nil: // the request's context has ended
				w.Header().Set("Retry-After", "1")
				http.Error(w, "the rate limit could not be checked in time", http.StatusServiceUnavailable)
			case !result.Allowed:
				seconds := strconv.FormatInt(int64((result.RetryAfter+time.Second-1)/time.Second), 10)
				w.Header().Set("Retry-After", seconds)
				http.Error(w, "too many requests: try again in "+seconds+" s", http.StatusTooManyRequests)
			default:
				next.ServeHTTP(w, r)
			}
		})
	}
}

// RemoteAddr names a client by the IP address of its connection, or by its /64 network for IPv6. It
// is for a server that clients reach directly, and ignores all headers.
func RemoteAddr(r *http.Request) string {
	if network, ok := networkOf(r.RemoteAddr); ok {
		return network
	}
	return r.RemoteAddr
}

// ForwardedFor names a client by the last address in X-Forwarded-For, or by its /64 network for
// IPv6. It is for a server that clients reach only through one load balancer, which sets that header
// or appends to it. Earlier addresses are ignored, because clients can forge them. If the header
// does not end with an address, the result is that of [RemoteAddr].
func ForwardedFor(r *http.Request) string {
	hops := strings.Join(r.Header.Values("X-Forwarded-For"), ",")
	last := hops[strings.LastIndexByte(hops, ',')+1:]
	if network, ok := networkOf(strings.TrimSpace(last)); ok {
		return network
	}
	return RemoteAddr(r)
}

// networkOf identifies the client at an IP address, which may have a port. One IPv6 client usually
// controls a whole /64.
func networkOf(address string) (network string, ok bool) {
	addr, err := netip.ParseAddr(strings.Trim(address, "[]"))
	if err != nil {
		withPort, err := netip.ParseAddrPort(address)
		if err != nil {
			return "", false
		}
		addr = withPort.Addr()
	}

	addr = addr.Unmap()
	if addr.Is4() {
		return addr.String(), true
	}
	prefix, _ := addr.Prefix(64) // the length is valid
	return prefix.String(), true
}
