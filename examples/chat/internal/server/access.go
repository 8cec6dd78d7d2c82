package server

import (
	"errors"
	"net/http"
	"path"
	"slices"

	"github.com/nines-go/nines/cluster/console"
	"github.com/nines-go/nines/examples/chat/internal/api"
)

var errNoAdminToken = errors.New("ServiceSettings.AdminToken is empty: " +
	"set one (`chat keygen` makes it) on all servers and restart them")

// routeName returns the last segment of the path, by which the console identifies a route.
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
	if s.cfg.ServiceSettings.AdminToken == "" {
		return errNoAdminToken
	}

	err := console.RequireToken(s.cfg.ServiceSettings.AdminToken)(r)
	if err != nil && console.RequireToken(s.config.Get().ServiceSettings.AdminToken)(r) == nil {
		return nil
	}
	return err
}

// admin passes on the requests that checkToken admits.
func (s *Server) admin(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch err := s.checkToken(r); {
		case err == nil:
			next.ServeHTTP(w, r)
		case errors.Is(err, errNoAdminToken):
			api.Fail(w, http.StatusForbidden, err.Error())
		default:
			s.challenge(w, r)
		}
	})
}

// challenge responds to a request that checkToken refused. The console, which repeats the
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
