// Package gate keeps probes from filling a pooler that does not respond.
//
// A paused or busy PgBouncer accepts logins and queues their queries. It counts a queued client
// against max_client_conn even after that has disconnected, so each probe that gives up leaves one
// behind. After a timeout, probes therefore wait at a gate in this process. Only a few sentinels
// wait in the pooler's queue, and the first response opens the gate.
package gate

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// intervals holds the time between the newest sentinel and the next, by the number that wait. One
// is not enough, because its connection may die unnoticed or lead to the busy one of two poolers.
var intervals = [...]time.Duration{0, 3 * time.Second, 30 * time.Second}

const (
	// sentinelTTL is above PgBouncer's default query_wait_timeout, which clears its queue.
	sentinelTTL = 130 * time.Second
	// drainTimeout lets the other sentinels get their responses too, which spares them a cancel request.
	drainTimeout = time.Second
)

// A Sentinel logs in, calls loggedIn, sends a query, and waits for the response until ctx ends.
// closedFor is how long the gate has been closed.
type Sentinel func(ctx context.Context, closedFor time.Duration, loggedIn func()) error

// A Gate belongs to one data source. The zero value is open. It is safe for concurrent use.
type Gate struct {
	closure atomic.Pointer[closure] // nil while it is open
}

// A closure lasts from Close to Open.
type closure struct {
	since  time.Time
	opened chan struct{}
	wg     sync.WaitGroup // never waited for, since each sentinel ends with its context

	mu      sync.Mutex
	waiting []*attempt // oldest first
}

// An attempt is one run of a Sentinel.
type attempt struct {
	began    time.Time
	cancel   context.CancelFunc
	loggedIn atomic.Bool
	done     chan struct{}
	err      error // set before done is closed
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
	if !g.closure.CompareAndSwap(c, nil) {
		return
	}

	close(c.opened)
	time.AfterFunc(drainTimeout, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		for _, a := range c.waiting {
			a.cancel()
		}
	})
}

// Wait returns nil when the gate is open, and starts sentinel if another is due. It fails if the
// newest sentinel does, and with context.DeadlineExceeded after timeout.
func (g *Gate) Wait(ctx context.Context, timeout time.Duration, sentinel Sentinel) error {
	c := g.closure.Load()
	if c == nil {
		return nil
	}

	newest := g.startIfDue(ctx, c, sentinel)
	select {
	case <-c.opened:
		return nil
	case <-newest.done:
		return newest.err
	case <-time.After(timeout):
		return context.DeadlineExceeded
	case <-ctx.Done():
		return ctx.Err()
	}
}

// startIfDue returns the newest attempt.
func (g *Gate) startIfDue(ctx context.Context, c *closure, sentinel Sentinel) *attempt {
	c.mu.Lock()
	defer c.mu.Unlock()
	if n := len(c.waiting); n > 0 {
		newest := c.waiting[n-1]
		due := n < len(intervals) && newest.loggedIn.Load() && time.Since(newest.began) >= intervals[n]
		if !due {
			return newest
		}
	}

	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), sentinelTTL)
	a := &attempt{began: time.Now(), cancel: cancel, done: make(chan struct{})}
	c.waiting = append(c.waiting, a)
	c.wg.Go(func() {
		defer close(a.done)
		defer cancel()
		a.err = sentinel(ctx, time.Since(c.since), func() { a.loggedIn.Store(true) })
		if a.err == nil {
			g.end(c)
		}

		c.mu.Lock()
		defer c.mu.Unlock()
		c.waiting = slices.DeleteFunc(c.waiting, func(other *attempt) bool { return other == a })
	})
	return a
}
