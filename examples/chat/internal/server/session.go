package server

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"net/http"
	"strings"
	"time"

	"github.com/nines-go/nines/cluster/cache"
	"github.com/nines-go/nines/examples/chat/internal/settings"
	"github.com/nines-go/nines/examples/chat/internal/store"
)

const (
	cookieName = "nines_session"
	// A server that is cut off from the others and still serves takes a session for valid for so long after its end.
	sessionTTL  = time.Minute
	masterWait  = 2 * time.Second  // for the master to say whose session it is; then a replica does
	revokeLimit = 10 * time.Second // for all servers to have heard of the end of sessions
)

var errNoSession = errors.New("sign in first")

// openCaches makes what is kept of the database between requests.
func (s *Server) openCaches() (err error) {
	if s.sessions, err = cache.New(cache.Config[store.Session]{Node: s.node, Name: "sessions", Load: s.store.Session, TTL: sessionTTL}); err != nil {
		return err
	}
	if s.rooms, err = cache.New(cache.Config[store.Room]{Node: s.node, Name: "rooms", Load: s.store.Room}); err != nil { // they never change
		return err
	}
	s.present, err = cache.New(cache.Config[[]string]{Node: s.node, Name: "presence", TTL: presenceTTL,
		Load: func(ctx context.Context, topic string) ([]string, error) { return s.hub.Presence(ctx, topic) }})
	return err
}

func (s *Server) startSession(w http.ResponseWriter, r *http.Request, user store.User, code int) {
	token := rand.Text()
	expires := time.Now().Add(settings.SessionLength)
	ended, err := s.store.AddSession(r.Context(), hashed(token), user, expires)
	switch {
	case errors.Is(err, store.ErrConflict):
		fail(w, http.StatusUnauthorized, "the password was changed at this moment")
		return
	case err != nil:
		s.broken(w, r, err)
		return
	}
	s.revoke(r.Context(), user, ended)
	s.wrote(w, r)
	http.SetCookie(w, s.cookie(r, token, expires))
	reply(w, code, user)
}

// revoke lets sessions that the database has forgotten end on all servers: first nobody takes them any more, then their sockets are closed.
func (s *Server) revoke(ctx context.Context, user store.User, tokens []string) {
	if len(tokens) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), revokeLimit)
	defer cancel()
	if err := s.sessions.Invalidate(ctx, tokens...); err != nil {
		s.log.Warn("a server may take ended sessions for another minute", "user", user.Name, "error", err)
	}
	for _, token := range tokens {
		if err := s.hub.Revoke(ctx, user.Name, token); err != nil {
			s.log.Warn("sockets of an ended session are not closed", "user", user.Name, "error", err)
		}
	}
}

func (s *Server) cookie(r *http.Request, token string, expires time.Time) *http.Cookie {
	return &http.Cookie{
		Name: cookieName, Value: token, Path: "/", Expires: expires, HttpOnly: true, SameSite: http.SameSiteLaxMode,
		Secure: s.secureCookies(r),
	}
}

func (s *Server) secureCookies(r *http.Request) bool {
	return s.clients.secure(r) || strings.HasPrefix(s.cfg.ServiceSettings.SiteURL, "https:")
}

// signOut ends the session and closes its sockets on all nodes.
func (s *Server) signOut(w http.ResponseWriter, r *http.Request) {
	session, err := s.session(r)
	if err == nil {
		if err = s.store.EndSession(r.Context(), tokenOf(r)); err == nil {
			s.revoke(r.Context(), session.User, []string{tokenOf(r)})
		}
	}
	s.signedOut(w, r, err)
}

// signOutEverywhere ends all sessions of the user.
func (s *Server) signOutEverywhere(w http.ResponseWriter, r *http.Request, user store.User) {
	ended, err := s.store.EndSessions(r.Context(), user.ID)
	if err == nil {
		s.revoke(r.Context(), user, ended)
	}
	s.signedOut(w, r, err)
}

func (s *Server) signedOut(w http.ResponseWriter, r *http.Request, err error) {
	if err != nil && !errors.Is(err, errNoSession) {
		s.broken(w, r, err)
		return
	}
	http.SetCookie(w, s.cookie(r, "", time.Unix(1, 0)))
	w.WriteHeader(http.StatusNoContent)
}

// hashed is what the database knows of a token: a copy of the table lets nobody in.
func hashed(token string) string {
	sum := sha256.Sum256([]byte(token))
	return hex.EncodeToString(sum[:])
}

// tokenOf is the hash of a request's token, or empty.
func tokenOf(r *http.Request) string {
	c, err := r.Cookie(cookieName)
	if err != nil || c.Value == "" {
		return ""
	}
	return hashed(c.Value)
}

// session finds whose request it is.
func (s *Server) session(r *http.Request) (store.Session, error) {
	return s.sessionOf(r.Context(), tokenOf(r))
}

func (s *Server) sessionOf(ctx context.Context, token string) (store.Session, error) {
	if token == "" {
		return store.Session{}, errNoSession
	}
	asking, cancel := context.WithTimeout(ctx, masterWait)
	session, err := s.sessions.Get(asking, token)
	cancel()
	if err != nil && !errors.Is(err, store.ErrNotFound) && ctx.Err() == nil {
		session, err = s.store.SessionWithoutMaster(ctx, token) // who is signed in goes on reading
	}
	if errors.Is(err, store.ErrNotFound) || err == nil && session.ExpiresAt <= time.Now().UnixMilli() {
		err = errNoSession
	}
	return session, err
}

// signedIn is for calls that need a session.
func (s *Server) signedIn(fn func(w http.ResponseWriter, r *http.Request, user store.User)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		session, err := s.session(r)
		switch {
		case errors.Is(err, errNoSession):
			fail(w, http.StatusUnauthorized, err.Error())
		case err != nil:
			s.broken(w, r, err)
		default:
			fn(w, r.WithContext(s.reads(r)), session.User) // from here on: that the session was looked up on the master is no write
		}
	}
}
