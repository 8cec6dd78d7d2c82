package api

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/nines-go/nines/examples/chat/internal/settings"
	"github.com/nines-go/nines/examples/chat/internal/store"
)

const (
	cookieName = "nines_session"
	// A partitioned server that still serves accepts an ended session for this long.
	sessionTTL  = time.Minute
	masterWait  = 2 * time.Second  // for a session lookup on the master; then a replica is used
	revokeLimit = 10 * time.Second // for a revocation to reach all servers
)

var (
	errNoSession = errors.New("sign in first")
	errOtherUser = fmt.Errorf("another user has signed in with this browser: %w", errNoSession)
)

// startSession creates a session for an authenticated user, and responds with its cookie. It
// revokes the sessions that had to make room.
func (s *API) startSession(w http.ResponseWriter, r *http.Request, user store.User, code int) {
	if user.Deactivated() {
		Fail(w, http.StatusUnauthorized, "this account is "+accountOf(user).State+": ask the operator")
		return
	}

	token := rand.Text()
	expires := time.Now().Add(settings.SessionLength)
	ended, err := s.store.AddSession(r.Context(), hashed(token), user, expires)
	switch {
	case errors.Is(err, store.ErrConflict):
		Fail(w, http.StatusUnauthorized, "the password was changed at this moment")
		return
	case err != nil:
		s.Broken(w, r, err)
		return
	}

	s.Revoke(r.Context(), user, ended)
	s.wrote(w, r)
	http.SetCookie(w, s.cookie(r, cookieName, token, expires))
	if s.Demo { // Each window of a browser can have its own user.
		http.SetCookie(w, s.cookie(r, userCookie(user.Name), token, expires))
	}
	Reply(w, code, user)
}

// Revoke ends deleted sessions on all servers. It invalidates the caches first and then closes the
// sockets.
func (s *API) Revoke(ctx context.Context, user store.User, tokens []string) {
	if len(tokens) == 0 {
		return
	}

	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), s.store.Timeout(revokeLimit))
	defer cancel()
	if err := s.Access.sessions.Invalidate(ctx, tokens...); err != nil {
		s.Log.Warn("a server may accept ended sessions for another minute", "user", user.Name, "error", err)
	}

	for _, token := range tokens {
		if err := s.Hub.Revoke(ctx, user.Name, token); err != nil {
			s.Log.Warn("sockets of an ended session are not closed", "user", user.Name, "error", err)
		}
	}
}

func (s *API) cookie(r *http.Request, name, token string, expires time.Time) *http.Cookie {
	return &http.Cookie{
		Name:     name,
		Value:    token,
		Path:     "/",
		Expires:  expires,
		HttpOnly: true,
		SameSite: http.SameSiteLaxMode,
		Secure:   s.secureCookies(r),
	}
}

func (s *API) secureCookies(r *http.Request) bool {
	return s.clients.secure(r) || strings.HasPrefix(s.service.SiteURL, "https:")
}

// signOut ends the session and closes its sockets on all nodes.
func (s *API) signOut(w http.ResponseWriter, r *http.Request) {
	session, err := s.Access.session(r)
	if err == nil {
		if err = s.store.EndSession(r.Context(), tokenOf(r)); err == nil {
			s.Revoke(r.Context(), session.User, []string{tokenOf(r)})
		}
	}
	s.signedOut(w, r, err)
}

// signOutEverywhere ends all sessions of the user.
func (s *API) signOutEverywhere(w http.ResponseWriter, r *http.Request, user store.User) {
	ended, err := s.store.EndSessions(r.Context(), user.ID)
	if err == nil {
		s.Revoke(r.Context(), user, ended)
	}
	s.signedOut(w, r, err)
}

func (s *API) signedOut(w http.ResponseWriter, r *http.Request, err error) {
	if err != nil && !errors.Is(err, errNoSession) {
		s.Broken(w, r, err)
		return
	}

	// The sessions of other users in the same browser stay.
	token := tokenOf(r)
	for _, c := range r.Cookies() {
		if hashed(c.Value) == token && !errors.Is(err, errOtherUser) {
			http.SetCookie(w, s.cookie(r, c.Name, "", time.Unix(1, 0)))
		}
	}
	w.WriteHeader(http.StatusNoContent)
}

// signedIn wraps the handler of a call that needs a session.
func (s *API) signedIn(fn func(w http.ResponseWriter, r *http.Request, user store.User)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		session, err := s.Access.session(r)
		switch {
		case errors.Is(err, errNoSession):
			Fail(w, http.StatusUnauthorized, err.Error())
		case err != nil:
			s.Broken(w, r, err)
		default:
			// The lookup comes first, because on the master it would count as a write.
			s.inSession(func(w http.ResponseWriter, r *http.Request) { fn(w, r, session.User) })(w, r)
		}
	}
}
