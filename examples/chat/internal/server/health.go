package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/nines-go/nines/examples/chat/internal/api"
	"github.com/nines-go/nines/examples/chat/internal/warning"
)

var errDraining = errors.New("this server is being stopped: other servers take its work")

// Figures are the metrics of the console's chat card.
type Figures struct {
	api.Stats
	Deleted int64 // messages that the retention job deleted here

	Heartbeats    int64     `json:",omitempty"` // runs of the heartbeat job in the whole cluster, each counted once
	LastHeartbeat time.Time `json:",omitzero"`
	HeartbeatNode string    `json:",omitempty"`
}

func (s *Server) figures() Figures {
	f := Figures{Stats: s.api.Stats(), Deleted: s.deleted.Load()}
	if s.opts.Demo {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		if runs, node, at, err := s.store.Heartbeat(ctx); err == nil && runs > 0 {
			f.Heartbeats = runs
			f.HeartbeatNode = node
			f.LastHeartbeat = at
		}
	}
	return f
}

// check is the server's own part of its readiness.
func (s *Server) check(context.Context) error {
	if s.draining.Load() {
		return errDraining
	}
	return nil
}

// failed reports whether the result of a check is worse than a warning.
func failed(err error) bool { return err != nil && !warning.Is(err) }

// checkDatabase also fails for an exhausted pool, unless no other server could take the requests.
func (s *Server) checkDatabase(ctx context.Context) error {
	err := s.db.Check(ctx)
	if !failed(err) && len(s.node.Alive()) > 1 {
		return cmp.Or(s.db.CheckPool(ctx), err)
	}
	return err
}

// failure returns the first failed check, even if it leaves the server ready. Warnings do not
// count.
func (s *Server) failure(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()

	for _, c := range []struct {
		name  string
		check func(context.Context) error
	}{
		{"chat", s.check}, {"cluster", s.node.Check}, {"database", s.db.Check}, {"sockets", s.hub.Check}, {"files", s.proof.Check},
		{"leader", s.lead.Check}, {"jobs", s.work.Check},
	} {
		if err := c.check(ctx); failed(err) {
			return fmt.Errorf("%s: %w", c.name, err)
		}
	}
	return nil
}

// readiness returns the response of /readyz. It has a line for each failed check, with the reason if
// the header has the admin token.
func (s *Server) readiness(ctx context.Context, header http.Header) *response {
	r := &http.Request{Method: http.MethodGet, URL: &url.URL{Path: "/readyz"}, Header: header}
	return record(s.probes, r.WithContext(ctx))
}

// ping is the check for load balancers. It responds with 200 only while the server is ready.
func (s *Server) ping(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Cache-Control", "no-store")
	if ready := s.readiness(r.Context(), r.Header); ready.status != http.StatusOK {
		w.Header().Set("Retry-After", "1")
		reason := strings.TrimSpace(ready.body.String())
		if s.checkToken(r) != nil {
			reason, _, _ = strings.Cut(reason, "\n")
		}

		body := map[string]string{"status": "UNHEALTHY", "reason": reason}
		if s.draining.Load() || s.node.Self().Draining { // deploy/haproxy.cfg then lets the requests finish.
			body["state"] = "draining"
		}
		api.Reply(w, http.StatusServiceUnavailable, body)
		return
	}

	api.Reply(w, http.StatusOK, map[string]string{"status": "OK", "node": s.nodeName()})
}
