package recipes

import (
	"crypto/rand"
	"net/http"
	"strings"
	"sync"

	"github.com/nines-go/nines/ha"
)

func newSessionID(app *ha.App) string { return app.Node().ID() + "." + rand.Text() }

// routeSessions returns a handler that runs next on the node that created the request's session.
func routeSessions(app *ha.App, next http.Handler) (http.HandlerFunc, error) {
	sessions, err := app.Forwarder("sessions", queueStreams(next))
	return func(w http.ResponseWriter, r *http.Request) {
		nodeID := app.Node().ID() // A new session starts here.
		if session := r.Header.Get("Mcp-Session-Id"); session != "" {
			nodeID, _, _ = strings.Cut(session, ".")
		}
		if err := sessions.Serve(w, r, nodeID); err != nil {
			http.Error(w, "session not found", http.StatusNotFound)
		}
	}, err
}

// queueStreams makes a session's new event stream wait until its previous one has ended.
func queueStreams(next http.Handler) http.HandlerFunc {
	var streams sync.Map
	return func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet && r.Header.Get("Last-Event-ID") == "" {
			session, ended := r.Header.Get("Mcp-Session-Id"), make(chan struct{})
			defer close(ended)
			defer streams.CompareAndDelete(session, ended)
			if previous, ok := streams.Swap(session, ended); ok {
				select {
				case <-previous.(chan struct{}):
				case <-r.Context().Done():
				}
			}
		}
		next.ServeHTTP(w, r)
	}
}
