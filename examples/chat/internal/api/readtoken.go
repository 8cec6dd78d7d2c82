package api

import (
	"net/http"
	"time"

	"github.com/nines-go/nines/dbrouter"
)

// A client that has written carries a dbrouter session token, so that any server can read from a
// replica that has the write. The token is unsigned, because altering it only changes where that
// client's own reads run.
const readTokenTTL = time.Minute // well above the lag at which a replica leaves the rotation

// A server without replicas issues no tokens. It sets masterCookie after a write instead, and the
// servers that have replicas read from the master while that lasts.
const (
	masterCookie    = "nines_fresh"
	masterCookieTTL = 5 * time.Second
)

// newSessions returns the middleware that carries the tokens.
func (s *API) newSessions() func(http.Handler) http.Handler {
	return s.DB.MiddlewareWith(dbrouter.MiddlewareOptions{
		CookiePath:    "/api/",
		CookieMaxAge:  readTokenTTL,
		WritesOnly:    true,
		AllowUnsigned: true,
	})
}

// inSession calls fn with a request whose reads see the client's earlier writes.
func (s *API) inSession(fn http.HandlerFunc) http.HandlerFunc {
	next := s.sessions(fn)
	return func(w http.ResponseWriter, r *http.Request) {
		if _, err := r.Cookie(masterCookie); err == nil {
			r = r.WithContext(dbrouter.UseMaster(r.Context()))
		}

		if r.Method != http.MethodGet && r.Method != http.MethodHead {
			next.ServeHTTP(w, r)
			return
		}

		// A read gets no new token, even if it queries the master. If that master failed soon
		// afterwards, no replica might ever satisfy the token.
		ctx := dbrouter.WithToken(r.Context(), r.Header.Get(dbrouter.TokenHeader))
		if token, err := r.Cookie(dbrouter.TokenCookie); err == nil {
			ctx = dbrouter.WithToken(ctx, token.Value)
		}
		fn(w, r.WithContext(ctx))
	}
}

// wrote lets the client's next requests see everything that is committed by now, including the
// messages that the hub has stored outside the request. It must be called within inSession, before
// the response starts.
func (s *API) wrote(w http.ResponseWriter, r *http.Request) {
	s.DB.MarkWritten(r.Context())
	if len(s.DB.Stats().Sources) > 1 {
		return // The response gets a token.
	}

	http.SetCookie(w, &http.Cookie{
		Name:     masterCookie,
		Value:    "1",
		Path:     "/api/",
		MaxAge:   int(masterCookieTTL / time.Second),
		HttpOnly: true,
		SameSite: http.SameSiteLaxMode,
		Secure:   s.secureCookies(r),
	})
}
