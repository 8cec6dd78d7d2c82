package api

import (
	"fmt"
	"net/http"
	"slices"
	"time"
)

// refusalLog returns a function that logs at most one refused request a minute. It leaves out the
// query, which may hold a credential, and shortens what the client wrote.
func (s *API) refusalLog(message, remedy string) func(*http.Request) {
	logged := &quota{window: time.Minute}
	short := func(text string) string { return fmt.Sprintf("%.200s", text) }
	return func(r *http.Request) {
		if logged.take(message, 1) {
			s.Log.Warn(message, "method", short(r.Method), "path", short(r.URL.Path), "host", short(r.Host),
				"origin", short(r.Header.Get("Origin")), "client", s.clients.client(r), "remedy", remedy)
		}
	}
}

// SameOrigin refuses and logs requests that change something and come from a foreign page. The
// usual cause is a proxy that rewrites Host.
func (s *API) SameOrigin(next http.Handler) http.Handler {
	const remedy = "have the proxy pass Host unchanged, with its port, or set ServiceSettings.SiteURL"
	log := s.refusalLog("cross-origin request refused", remedy)

	protection := http.NewCrossOriginProtection()
	for _, o := range s.service.Origins() {
		_ = protection.AddTrustedOrigin(o) // Validate has seen it
	}
	protection.SetDenyHandler(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		log(r)
		Fail(w, http.StatusForbidden, "cross-origin request refused: "+remedy)
	}))
	return protection.Handler(next)
}

// logStrayHandshakes logs WebSocket handshakes that are routed to next and so never reach the hub.
func (s *API) logStrayHandshakes(next http.Handler) http.Handler {
	log := s.refusalLog("websocket handshake refused: no socket at this method and path",
		"connect with GET /api/v4/websocket, and have the proxy pass the path unchanged")
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Sec-WebSocket-Key") != "" {
			log(r)
		}
		next.ServeHTTP(w, r)
	})
}

// logUntrustedProxies warns at most once an hour about forwarded requests whose peer is not a
// trusted proxy. All visitors behind such a proxy share one limit on failed sign-ins.
func (s *API) logUntrustedProxies(next http.Handler) http.Handler {
	logged := &quota{window: time.Hour}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		forwarded := slices.ContainsFunc([]string{"X-Forwarded-For", "X-Forwarded-Proto", "X-Real-Ip", "Forwarded"},
			func(name string) bool { return r.Header.Get(name) != "" })
		if forwarded && !s.clients.isTrusted(peer(r)) && logged.take("", 1) {
			s.Log.Warn("forwarded request from an untrusted peer: one visitor behind it can lock out the others",
				"peer", peer(r).String(), "remedy", "if it is your proxy, add it to ServiceSettings.TrustedProxies")
		}
		next.ServeHTTP(w, r)
	})
}
