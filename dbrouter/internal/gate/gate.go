// Package gate keeps probes from filling a pooler that does not respond.
//
// A paused or busy PgBouncer accepts logins and queues their queries. It counts a queued client
// against max_client_conn even after that has disconnected, so each probe that gives up leaves one
// behind. After a timeout, probes therefore wait at a gate in this process. Only sentinels wait at
// the pooler, and the first response opens the gate.
//
// A sentinel cannot tell whether it is queued or has been given a connection to a lost server, so
// more follow on a schedule. The earlier ones stay: for each queued client that has left, PgBouncer
// would have to replace a server connection when it resumes. They leave it room to reach a new
// server, because the probe that timed out has given up its own connection.
package gate

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// sentinelTTL is above PgBouncer's default query_wait_timeout, which clears its queue.
	sentinelTTL = 130 * time.Second
	// drainTimeout lets the other sentinels get their responses too, which spares them a cancel request.
	drainTimeout = time.Second
)

// A Sentinel logs in, calls loggedIn, sends a query, and waits for the response until ctx ends.
// closedFor is how long the gate has been closed.
type Sentinel func(ctx context.Context, closedFor time.Duration, loggedIn func()) error

// A Gate belongs to one data source. It starts open, and is safe for concurrent use.
type Gate struct {
	// Group returns the gates of the data sources behind the same pooler. It is required.
	Group func() []*Gate

	closure atomic.Pointer[closure] // nil while it is open
}

// A closure lasts from Close to Open.
type closure struct {
	since  time.Time
	opened chan struct{}
	wg     sync.WaitGroup // never waited for, since each sentinel ends with its context
	watch  atomic.Pointer[watch]
}

// A watch is a series of sentinels. It ends when the newest fails or the gate opens.
type watch struct {
	sent atomic.Pointer[time.Time] // when the last sentinel logged in, or nil
	done chan struct{}
	err  error // set before done is closed
}

// Close closes the gate, if it is open.
func (g *Gate) Close() {
	g.closure.CompareAndSwap(nil, &closure{since: time.Now(), opened: make(chan struct{})})
}

// Open opens the gate. It is cheap if that is open already.
func (g *Gate) Open() {
	if c := g.closure.Load(); c != nil {
		g.end(c)
	}
}

func (g *Gate) end(c *closure) {
	if g.closure.CompareAndSwap(c, nil) {
		close(c.opened)
	}
}

// Wait returns nil when the gate is open, and starts sentinel unless one is running. It fails if
// the newest one does, and with context.DeadlineExceeded after timeout.
func (g *Gate) Wait(ctx context.Context, timeout time.Duration, sentinel Sentinel) error {
	c := g.closure.Load()
	if c == nil {
		return nil
	}

	w := g.join(context.WithoutCancel(ctx), c, sentinel)
	select {
	case <-c.opened:
		return nil
	case <-w.done:
		return w.err
	case <-time.After(timeout):
		return context.DeadlineExceeded
	case <-ctx.Done():
		return ctx.Err()
	}
}

// join returns the closure's watch, and starts one if there is none.
func (g *Gate) join(ctx context.Context, c *closure, sentinel Sentinel) *watch {
	w := &watch{done: make(chan struct{})}
	for !c.watch.CompareAndSwap(nil, w) {
		if running := c.watch.Load(); running != nil {
			return running
		}
	}

	c.wg.Go(func() {
		for another := true; another; {
			another, w.err = g.run(ctx, c, w, sentinel)
		}

		c.watch.Store(nil)
		close(w.done)
	})
	return w
}

// run starts a sentinel, and waits until it returns, the gate opens, or another is due.
func (g *Gate) run(ctx context.Context, c *closure, w *watch, sentinel Sentinel) (another bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, sentinelTTL)
	c.wg.Go(func() {
		select {
		case <-c.opened:
			time.AfterFunc(drainTimeout, cancel)
		case <-ctx.Done():
		}
	})

	previous := w.sent.Load()
	result := make(chan error, 1)
	c.wg.Go(func() {
		defer cancel()
		err := sentinel(ctx, time.Since(c.since), func() { w.sent.Store(new(time.Now())) })
		if err == nil {
			g.end(c)
		}
		result <- err
	})

	ticks := time.Tick(checkInterval)
	for {
		select {
		case err := <-result:
			return false, err
		case <-c.opened:
			return false, nil
		case <-ticks:
			// A login has a timeout of its own.
			if sent := w.sent.Load(); sent != previous && g.isDue(c.since, *sent) {
				return true, nil
			}
		}
	}
}
