package wsfanout

import (
	"context"
	"runtime/debug"
	"time"

	"github.com/nines-go/nines/wsfanout/internal/frame"
	"github.com/nines-go/nines/wsfanout/internal/sock"
)

// queueLimit is how many bytes of calls a client may send ahead of their responses without delaying
// its pings and refreshes. The hub takes twice as much, which leaves room for changes of
// subscriptions.
func (c *Config) queueLimit() int { return int(max(256<<10, 2*min(c.MaxFrame, 1<<28))) }

// enqueue queues a call and starts it if it may run. While the queue is full, it blocks, and with
// it the reader.
func (c *Conn) enqueue(ctx context.Context, next *call) {
	c.waitForCalls(ctx, func(q *callQueue) bool { return q.size < 2*c.hub.cfg.queueLimit() })

	c.mu.Lock()
	defer c.mu.Unlock()
	if c.calls == nil {
		c.calls = &callQueue{}
	}
	c.calls.add(next)
	c.startCallsLocked()
}

// startCallsLocked starts the calls that may run, and drops an empty queue. It requires c.mu.
func (c *Conn) startCallsLocked() {
	q := c.calls
	limit := c.hub.cfg.MaxRequests
	for next := q.next(limit); next != nil; next = q.next(limit) {
		ctx, cancel := c.sock.Bind(c.values)
		next.cancel = cancel
		c.hub.admission.handlers.Go(func() {
			defer c.finishCall(next)
			defer cancel()
			if !c.sock.Closing() {
				c.hub.guard(c.sock, func() { next.run(ctx) })
			}
		})
	}

	if len(q.running) == 0 {
		c.calls = nil
	}
}

func (c *Conn) finishCall(done *call) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.calls.finish(done)
	c.startCallsLocked()
}

// guard runs fn. If fn panics or ends its goroutine, guard closes the socket.
func (h *Hub) guard(s *sock.Socket, fn func()) {
	returned := false
	defer func() {
		if !returned {
			h.log.Error("panic while serving a socket", "panic", recover(), "stack", string(debug.Stack()))
			s.Close(closeInternal, "internal error")
		}
	}()
	fn()
	returned = true
}

// cancelCall cancels the request or history call with this ref, if it has not finished.
func (c *Conn) cancelCall(ref uint64) {
	c.mu.Lock()
	removed := c.calls != nil && c.calls.cancel(ref)
	c.mu.Unlock()
	if removed {
		c.send(frame.Server{Type: frame.Done, Ref: ref, Code: frame.Canceled, Error: frame.Canceled})
	}
}

// waitForCalls waits until the connection has no calls, ready reports true or ctx ends. It calls
// ready with c.mu held.
func (c *Conn) waitForCalls(ctx context.Context, ready func(*callQueue) bool) {
	for ctx.Err() == nil {
		c.mu.Lock()
		if c.calls == nil || ready(c.calls) {
			c.mu.Unlock()
			return
		}
		changed := c.calls.nextChange()
		c.mu.Unlock()

		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
}

// settle gives the calls of a client that has left some time to finish; see callQueue.settleTime.
func (c *Conn) settle() {
	ctx, cancel := c.sock.Bind(context.Background())
	defer cancel()

	for ctx.Err() == nil {
		c.mu.Lock()
		if c.calls == nil {
			c.mu.Unlock()
			return
		}
		left := c.calls.settleTime()
		changed := c.calls.nextChange()
		c.mu.Unlock()

		if left <= 0 {
			return
		}
		select {
		case <-changed:
		case <-time.After(left):
		case <-ctx.Done():
		}
	}
}

// reply queues a frame for a running call. Concurrent calls reply one at a time and wait for room,
// because their replies together could exceed maxPending.
func (c *Conn) reply(ctx context.Context, f *sock.Frame) {
	c.mu.Lock()
	q := c.calls
	c.mu.Unlock()

	q.replying.Lock()
	defer q.replying.Unlock()
	if c.sock.Pending() > maxPending/8 {
		c.waitForDrain(ctx)
	}
	c.sock.Send(f)
}
