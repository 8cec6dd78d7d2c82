package ratelimit

import (
	"net/http"
	"net/netip"
	"strconv"
	"time"
)

// Middleware returns HTTP middleware that applies the limit to each client separately. It answers a
// refused request with status 429 and a Retry-After header in whole seconds, rounded up. It panics
// if the limit is invalid.
//
// A request's key is limit.Key, a space and the result of client. If client is nil, that is the IP
// address of Request.RemoteAddr, or its /64 network for IPv6. Forwarding headers are ignored,
// because clients can forge them. Behind a proxy, pass a function that knows which header to trust,
// or all clients share one limit.
func (l *Limiter) Middleware(limit Limit, client func(*http.Request) string) func(http.Handler) http.Handler {
	if err := limit.validate(); err != nil {
		panic(err)
	}
	if client == nil {
		client = remoteNetwork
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

// remoteNetwork identifies the sender of r. One IPv6 client usually controls a whole /64.
func remoteNetwork(r *http.Request) string {
	addr, err := netip.ParseAddr(r.RemoteAddr) // other middleware may have removed the port
	if err != nil {
		withPort, err := netip.ParseAddrPort(r.RemoteAddr)
		if err != nil {
			return r.RemoteAddr
		}
		addr = withPort.Addr()
	}

	addr = addr.Unmap()
	if addr.Is4() {
		return addr.String()
	}
	network, _ := addr.Prefix(64) // the length is valid
	return network.String()
}
