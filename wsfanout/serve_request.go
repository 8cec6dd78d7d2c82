package wsfanout

import (
	"cmp"
	"encoding/base64"
	"iter"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strings"

	"github.com/nines-go/nines/wsfanout/internal/frame"
)

// headerTokens yields the comma-separated entries of a header, without their parameters.
func headerTokens(header http.Header, name string) iter.Seq[string] {
	return func(yield func(string) bool) {
		for _, line := range header.Values(name) {
			for entry := range strings.SplitSeq(line, ",") {
				entry, _, _ = strings.Cut(entry, ";")
				if !yield(strings.TrimSpace(entry)) {
					return
				}
			}
		}
	}
}

func hasToken(header http.Header, name, token string) bool {
	for t := range headerTokens(header, name) {
		if strings.EqualFold(t, token) {
			return true
		}
	}
	return false
}

// withBearer returns the client's bearer token, which is empty but not nil if it is missing, and a
// request that has it in the Authorization header even if a browser sent it as a subprotocol.
func withBearer(r *http.Request) (*http.Request, []byte) {
	for p := range headerTokens(r.Header, "Sec-WebSocket-Protocol") {
		if encoded, ok := strings.CutPrefix(p, frame.BearerPrefix); ok {
			if token, err := base64.RawURLEncoding.DecodeString(encoded); err == nil {
				r = r.Clone(r.Context())
				r.Header.Set("Authorization", "Bearer "+string(token))
				return r, token
			}
		}
	}

	if scheme, token, _ := strings.Cut(r.Header.Get("Authorization"), " "); strings.EqualFold(scheme, "Bearer") {
		return r, []byte(token)
	}
	return r, []byte{}
}

// allowsOrigin applies the rule of the WebSocket handshake to other requests.
func (h *Hub) allowsOrigin(r *http.Request, origin string) bool {
	u, err := url.Parse(strings.ToLower(origin))
	if err != nil {
		return false
	}

	return origin == "" || strings.EqualFold(u.Host, r.Host) || slices.ContainsFunc(h.cfg.Origins, func(pattern string) bool {
		target := u.Host
		if strings.Contains(pattern, "://") {
			target = u.Scheme + "://" + u.Host
		}
		ok, _ := path.Match(strings.ToLower(pattern), target) // validated by New
		return ok
	})
}

// setCORSHeaders lets the page that sent r read the response. CORS middleware that has done so
// wins.
func setCORSHeaders(w http.ResponseWriter, r *http.Request) {
	header := w.Header()
	header.Set("Cache-Control", "no-store")
	if origin := r.Header.Get("Origin"); origin != "" && header.Get("Access-Control-Allow-Origin") == "" {
		header.Add("Vary", "Origin")
		header.Set("Access-Control-Allow-Origin", origin)
		header.Set("Access-Control-Allow-Credentials", "true")
		header.Set("Access-Control-Expose-Headers", "Retry-After")
	}
}

// checkOrigin sets the CORS headers, and refuses the request unless its origin is allowed. The
// refusal is the same for all users, so the page may read it too.
func (ch *connHandler) checkOrigin(w http.ResponseWriter, r *http.Request, claimed string) bool {
	setCORSHeaders(w, r)
	origin := cmp.Or(r.Header.Get("Origin"), claimed)
	if !ch.hub.allowsOrigin(r, origin) {
		ch.logOrigin(r, origin)
		http.Error(w, refusedOrigin.cause, http.StatusForbidden)
		return false
	}
	return true
}

// servePreflight allows the request that follows. That request's origin is checked, and a page can
// see the 403 only if it gets this far.
func (ch *connHandler) servePreflight(w http.ResponseWriter, r *http.Request) {
	setCORSHeaders(w, r)
	header := w.Header()
	header.Set("Access-Control-Allow-Methods", "GET, POST")
	if ch.hub.allowsOrigin(r, r.Header.Get("Origin")) {
		header.Set("Access-Control-Allow-Headers", r.Header.Get("Access-Control-Request-Headers"))
		header.Set("Access-Control-Max-Age", "600")
	} else {
		header.Set("Access-Control-Allow-Headers", "Authorization")
	}
	w.WriteHeader(http.StatusNoContent)
}

// serveProbe responds to a browser with the status that its WebSocket handshake would get.
func (ch *connHandler) serveProbe(w http.ResponseWriter, r *http.Request, q url.Values) {
	h := ch.hub
	// A browser sends no Origin with a GET to its own origin, but does with a WebSocket.
	if !ch.checkOrigin(w, r, q.Get("origin")) {
		return
	}

	switch {
	case !h.admission.accepts():
		ch.retryLater(w, refusedNotServing)
	case h.admission.open.Load() >= int64(h.cfg.MaxConns):
		ch.retryLater(w, refusedMaxConns)
	case h.cfg.MaxPerAddress > 0 && h.admission.counts.count("address", h.limitedAddress(r)) >= h.cfg.MaxPerAddress:
		ch.retryLater(w, refusedMaxPerAddress)
	case h.cfg.Authenticate != nil && !ch.authenticate(w, r):
	case h.admission.counts.count("user", ch.identity.User) >= h.cfg.MaxPerUser:
		ch.retryLater(w, refusedMaxPerUser)
	default:
		w.WriteHeader(http.StatusNoContent)
	}
}
