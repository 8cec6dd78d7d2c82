package nines

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nines-go/nines/internal/inflight"
)

const (
	// streamGrace is how long a stream has to end by itself once the server stops, and the interval
	// at which the requests in flight are examined from then on.
	streamGrace = 500 * time.Millisecond
	// idleChecks is the number of those intervals after which a silent response counts as a stream.
	idleChecks = 6
)

// serverPart listens, and wraps the handler of server so that a shutdown can end its connections
// and streams. The server also drains when a cluster node among the parts does.
func serverPart(server *http.Server, listener net.Listener, parts []*part) (*part, error) {
	serve, addr := server.Serve, ":http"
	if c := server.TLSConfig; c != nil &&
		(len(c.Certificates) > 0 || c.GetCertificate != nil || c.GetConfigForClient != nil) {
		serve, addr = func(l net.Listener) error { return server.ServeTLS(l, "", "") }, ":https"
	}
	if listener == nil {
		var err error
		if listener, err = net.Listen("tcp", cmp.Or(server.Addr, addr)); err != nil {
			return nil, fmt.Errorf("nines: HTTP server: %w", err)
		}
	}
	h := &drainHandler{next: server.Handler}
	if h.next == nil {
		h.next = http.DefaultServeMux
	}
	h.stopping, h.cancel = context.WithCancel(context.Background())
	server.Handler = h
	return &part{
		name: stepServer,
		run: func(ctx context.Context) error {
			context.AfterFunc(ctx, func() { _ = server.Close() })
			var watchers sync.WaitGroup
			defer watchers.Wait()
			serving, stop := context.WithCancel(ctx)
			defer stop()
			for _, p := range parts {
				if p.node != nil {
					watchers.Go(func() { h.drainWith(serving, p.node) })
				}
			}
			if err := serve(listener); !errors.Is(err, http.ErrServerClosed) {
				return err
			}
			return nil
		},
		// SetKeepAlivesEnabled(false) would also close idle connections, which fails the requests
		// that clients are just sending on them.
		drain: func(context.Context) error { h.draining.Store(true); return nil },
		shutdown: func(ctx context.Context) error {
			deadline, _ := ctx.Deadline()
			h.endStreams(min(streamGrace, time.Until(deadline)/(2*idleChecks)))
			return server.Shutdown(ctx)
		},
	}, nil
}

// A drainHandler closes connections after their responses while the server drains, and ends streams
// when it stops. http.Server.Shutdown would wait for them forever.
type drainHandler struct {
	next     http.Handler
	draining atomic.Bool

	stopping context.Context
	cancel   context.CancelFunc
	grace    time.Duration // set before stopping ends
}

// A clusterNode is what the server needs of a cluster.Node, which this package does not import.
type clusterNode interface {
	ID() string
	Fate(id string) string
	Notify(changed chan<- struct{}) (stop func())
}

// drainWith waits until ctx ends or node drains. An operator may drain a node long before Run's
// context ends, and keep-alive clients must leave while the server still accepts their requests.
func (h *drainHandler) drainWith(ctx context.Context, node clusterNode) {
	changed := make(chan struct{}, 1)
	defer node.Notify(changed)()
	for node.Fate(node.ID()) != "draining" {
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
	h.draining.Store(true)
}

func (h *drainHandler) endStreams(grace time.Duration) {
	h.grace = max(grace, time.Millisecond)
	h.cancel()
}

func (h *drainHandler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	res := newResponse(ctx, w, r, &h.draining)
	defer res.release()
	interrupted, interrupt := context.WithCancel(context.Background())
	defer context.AfterFunc(h.stopping, func() { res.watch(h.grace, interrupt, cancel) })()

	// The request is changed in place, because net/http stores trailers in the original and removes
	// the temporary files of its MultipartForm.
	*r = *r.WithContext(inflight.WithInterrupt(ctx, interrupted))
	h.next.ServeHTTP(res.writer(), r)
	res.finish()
}
