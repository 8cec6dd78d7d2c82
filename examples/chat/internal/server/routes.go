package server

import (
	"context"
	"net/http"
	"sync"
)

// handler serves the operator's routes, and passes everything else to the chat API.
func (s *Server) handler() http.Handler {
	if s.cfg.ServiceSettings.AdminToken == "" {
		s.log.Info("the console, the commands and the metrics are off without an admin token",
			"remedy", "set ServiceSettings.AdminToken")
	}

	mux := http.NewServeMux()
	mux.Handle("/", s.api)
	mux.HandleFunc("GET /api/v4/system/ping", s.ping)
	for _, path := range []string{"/livez", "/readyz", "/healthz"} {
		mux.Handle("GET "+path, s.page.Health())
	}
	mux.Handle("GET /metrics", s.admin(s.metrics()))

	mux.Handle("/admin/ha/", s.adminHandler())
	mux.Handle("GET /admin/ha/users", s.admin(http.HandlerFunc(s.api.ListAccounts)))
	mux.Handle("POST /admin/ha/users", s.admin(s.api.SameOrigin(http.HandlerFunc(s.api.ChangeAccount))))
	mux.Handle("/admin/ha", http.RedirectHandler("/admin/ha/", http.StatusPermanentRedirect))
	if s.opts.Demo {
		mux.Handle("GET /demo/state", s.admin(http.HandlerFunc(s.demoState)))
	}
	return s.api.Secure(mux)
}

// cancelAtShutdown cancels the console's requests at shutdown. Otherwise nines.Run would wait for
// an action, such as a drain, that can take minutes.
func (s *Server) cancelAtShutdown(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithCancel(r.Context())
		var wg sync.WaitGroup
		wg.Go(func() {
			select {
			case <-s.closing:
				cancel()
			case <-ctx.Done():
			}
		})
		defer wg.Wait()
		defer cancel()

		next.ServeHTTP(w, r.WithContext(ctx))
	})
}
