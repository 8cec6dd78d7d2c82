package server

import (
	"errors"
	"fmt"
	"net/http"
	"path"
	"slices"
	"sync"

	"github.com/nines-go/nines/cluster/console"
	"github.com/nines-go/nines/examples/chat/internal/api"
	"github.com/nines-go/nines/internal/proxycheck"
)

// statusRoutes are the routes below /admin/ha/ that a direct local caller may read without the
// admin token, as `chat status` does. Like the console, chat identifies a route by its last path
// segment.
var statusRoutes = []string{"status.json", "events", "history.json", "doctor.json", "jobs.json"}

func routeName(r *http.Request) string {
	_, name := path.Split(r.URL.Path)
	return name
}

// isPageFile reports whether a route is one of the console's static files.
func isPageFile(name string) bool {
	return name == "" || slices.Contains([]string{".js", ".css", ".svg"}, path.Ext(name))
}

// checkToken admits requests with ServiceSettings.AdminToken or a console session. A token that was
// saved since the start counts too, because commands such as drain read it from the configuration.
func (s *Server) checkToken(r *http.Request) error {
	err := console.RequireToken(s.cfg.ServiceSettings.AdminToken)(r)
	if err != nil && console.RequireToken(s.config.Get().ServiceSettings.AdminToken)(r) == nil {
		return nil
	}
	return err
}

// authorizeAdmin decides on a request below /admin/ha/. The admin token allows everything. Without
// it, a direct local caller may read the status, and also logs and settings if no token is set.
func (s *Server) authorizeAdmin(r *http.Request) error {
	reads := r.Method == http.MethodGet || r.Method == http.MethodHead
	notLocal := proxycheck.Local(r)
	switch name := routeName(r); {
	case s.cfg.ServiceSettings.AdminToken != "":
		isStatus := isPageFile(name) || slices.Contains(statusRoutes, name)
		if notLocal == nil && reads && isStatus {
			return nil
		}
		return s.checkToken(r)
	case notLocal != nil:
		return fmt.Errorf("%w: set ServiceSettings.AdminToken to use the console from elsewhere", notLocal)
	case !reads && !s.opts.Demo:
		return errors.New("ServiceSettings.AdminToken is empty: set one (`chat keygen` makes it) " +
			"on all servers and restart them, to run actions")
	}
	return nil
}

// authorizeHealth decides who may read why a health check fails. The reasons can quote settings.
func (s *Server) authorizeHealth(r *http.Request) error {
	if s.cfg.ServiceSettings.AdminToken != "" {
		return s.checkToken(r)
	}
	return proxycheck.Direct(r)
}

// admin applies authorizeAdmin to next.
func (s *Server) admin(next http.Handler) http.Handler {
	hasToken := s.cfg.ServiceSettings.AdminToken != ""
	warnStatus := sync.OnceFunc(func() {
		s.log.Warn("console status was read without the admin token by a request that appears to be local",
			"remedy", "make sure that any proxy on this machine adds X-Forwarded-For")
	})

	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch err := s.authorizeAdmin(r); {
		case err != nil && hasToken:
			s.challenge(w, r)
		case err != nil:
			api.Fail(w, http.StatusForbidden, err.Error())
		case hasToken && s.checkToken(r) != nil && !isPageFile(routeName(r)):
			warnStatus()
			next.ServeHTTP(withholdingWriter{w}, r)
		default:
			next.ServeHTTP(w, r)
		}
	})
}

// challenge responds to a request that authorizeAdmin refused. The console, which repeats the
// check, serves the sign-in form. Some scripts send their password only after a Basic challenge. A
// browser, known by its Accept-Language, gets none, because it would open a dialog over the form.
func (s *Server) challenge(w http.ResponseWriter, r *http.Request) {
	browser := r.Header.Get("Accept-Language") != ""
	if name := routeName(r); name == "session" || (isPageFile(name) && browser) {
		s.page.ServeHTTP(w, r)
		return
	}

	challenge := `Basic realm="the console: any name, and the admin token"`
	if browser {
		challenge = `Bearer realm="console"`
	}
	w.Header().Set("WWW-Authenticate", challenge)
	api.Fail(w, http.StatusUnauthorized, "the admin token is missing or wrong: give ServiceSettings.AdminToken of this server")
}
