package server

import (
	"bytes"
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
		mux.Handle("GET "+path, s.probes)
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

// cancelAtShutdown cancels the console's requests at shutdown. Otherwise the App would wait for
// an action, such as a failover, that can take minutes.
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

// A response is what a handler has written.
type response struct {
	header http.Header
	status int
	body   bytes.Buffer
}

// record calls one of the App's handlers, whose results are available only over HTTP.
func record(h http.Handler, r *http.Request) *response {
	res := &response{header: http.Header{}, status: http.StatusOK}
	h.ServeHTTP(res, r)
	return res
}

func (r *response) Header() http.Header         { return r.header }
func (r *response) WriteHeader(status int)      { r.status = status }
func (r *response) Write(p []byte) (int, error) { return r.body.Write(p) }
