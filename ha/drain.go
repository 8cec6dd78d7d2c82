package ha

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nines-go/nines/cluster"
	"github.com/nines-go/nines/internal/part/inspect"
	"github.com/nines-go/nines/internal/part/readiness"
)

const (
	// staysTopic is wire format. A request fails if the node is not ready, or is asked to drain.
	staysTopic = "nines.ha.stays"
	// staysTimeout ends a drain to which no peer responds.
	staysTimeout = 10 * time.Second
)

// A drainer is the console's card with the action of "nines drain". It stops no part, because a load
// balancer without health checks keeps sending requests.
type drainer struct {
	app      *App
	inFlight atomic.Int32 // calls of drain
}

func newDrainer(app *App) *drainer {
	d := &drainer{app: app}
	app.node.Handle(staysTopic, func(ctx context.Context, _ string, _ []byte) ([]byte, error) {
		// A drain marks the node before it leaves the count, so the count is read first.
		if d.inFlight.Load() > 0 || app.node.Self().Draining {
			return nil, errors.New("this node is draining")
		}
		if !d.isReady(ctx) {
			return nil, errors.New("this node is not ready")
		}
		return nil, nil
	})
	return d
}

// isReady waits for the checks, because their last results are old if nothing probes this node.
func (d *drainer) isReady(ctx context.Context) (ready bool) {
	if h := d.app.probes.handler.Load(); h != nil {
		_, ready = (*h).(readiness.Handler).Monitor.Examine(ctx)
	}
	return ready
}

// Role is a name that no card of the program has.
func (*drainer) Role() string { return "ha.App" }

func (d *drainer) Inspect() inspect.Part {
	return inspect.Part{Actions: []inspect.Action{{Name: "drain", Run: d.drain}}}
}

// drain refuses the last node in service. It counts itself before it asks the peers, so two nodes
// that are drained at once cannot each rely on the other.
func (d *drainer) drain(ctx context.Context, _ string) error {
	d.inFlight.Add(1)
	defer d.inFlight.Add(-1)

	if d.app.noLinks() || d.peerStays(ctx) { // without links, peers are unknown
		return d.app.node.Drain(ctx)
	}
	return errors.New("no other node is in service (workers, and nodes that are not ready or are being drained, " +
		"do not count): start one first, or stop this one with SIGTERM")
}

// peerStays reports whether a peer that can take this node's place confirms that it stays in
// service. A worker can take the place only of another worker.
func (d *drainer) peerStays(ctx context.Context) bool {
	node := d.app.node
	isWorker := node.Internal().IsWorker
	asking, cancel := context.WithTimeout(ctx, staysTimeout)
	defer cancel()

	var stays atomic.Bool
	var requests sync.WaitGroup
	for _, id := range node.Alive() {
		canReplace := !isWorker(id) || isWorker(node.ID())
		if id == node.ID() || node.Fate(id) != cluster.FateAlive || !canReplace {
			continue
		}
		requests.Go(func() {
			// A node that allows no actions has no handler, and neither has one of release 0.2.0.
			if _, err := node.Request(asking, id, staysTopic, nil); err == nil || errors.Is(err, cluster.ErrNoHandler) {
				stays.Store(true)
				cancel()
			}
		})
	}
	requests.Wait()
	return stays.Load() && ctx.Err() == nil
}
