package wsfanout

import (
	"cmp"
	"container/list"
	"context"
	"fmt"
	"sync"
	"time"
)

const (
	// A client may be about to dial again when its handshake has waited this long. The Go client does
	// so after 10 s, the JavaScript client after 15 s, and Centrifuge's SDKs after 5 s.
	handshakeOverdue = 8 * time.Second
	gatewayOverdue   = 3 * time.Second

	// maxOvertakes is how many calls of open connections may go ahead of the next handshake.
	maxOvertakes = 32
)

// An authGate enforces Config.MaxAuthCalls. It refuses no call, and orders those that wait so that
// little work is lost to the timeouts of clients:
//
//  1. Open connections go first. A client whose subscription times out may connect again.
//  2. Handshakes follow in the order of their arrival.
//  3. Overdue handshakes go last. A long queue would otherwise serve only clients that are leaving.
type authGate struct {
	limit    int           // 0 for none
	stopping chan struct{} // closed when the hub begins to stop

	mu                        sync.Mutex
	running                   int
	open, handshakes, overdue list.List // of *authWaiter
	overtakes                 int       // calls of open connections since the last handshake
}

// An authWaiter is a call that waits for a permit.
type authWaiter struct {
	permit chan struct{} // closed when the call may begin
	queue  *list.List    // nil from then on
	place  *list.Element
}

// moveTo takes w out of its queue, and appends it to another unless that is nil.
func (w *authWaiter) moveTo(queue *list.List) {
	if w.queue != nil {
		w.queue.Remove(w.place)
	}
	w.queue = queue
	if queue != nil {
		w.place = queue.PushBack(w)
	}
}

// enter waits for a permit for an open connection. If it returns nil, the caller must call leave.
func (g *authGate) enter(ctx context.Context) error {
	w := g.join(&g.open)
	if w == nil {
		return nil
	}

	select {
	case <-w.permit:
		return nil
	case <-ctx.Done():
		g.withdraw(w)
		return ctx.Err()
	}
}

// enterHandshake is enter for a new connection. It returns ErrClosed when the hub begins to stop.
func (g *authGate) enterHandshake(ctx context.Context, overdueAfter time.Duration) error {
	w := g.join(&g.handshakes)
	if w == nil {
		return nil
	}

	overdue := time.AfterFunc(overdueAfter, func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		if w.queue != nil {
			w.moveTo(&g.overdue)
		}
	})
	defer overdue.Stop()

	select {
	case <-w.permit:
		return nil
	case <-ctx.Done():
		g.withdraw(w)
		return ctx.Err()
	case <-g.stopping:
		g.withdraw(w)
		return ErrClosed
	}
}

// join queues a call, or returns nil if it may begin at once.
func (g *authGate) join(queue *list.List) *authWaiter {
	if g.limit == 0 {
		return nil
	}

	g.mu.Lock()
	defer g.mu.Unlock()
	if g.running < g.limit {
		g.running++
		return nil
	}

	w := &authWaiter{permit: make(chan struct{})}
	w.moveTo(queue)
	return w
}

// withdraw ends a wait. If the call has just been given a permit, the next call gets that.
func (g *authGate) withdraw(w *authWaiter) {
	g.mu.Lock()
	hasPermit := w.queue == nil
	w.moveTo(nil)
	g.mu.Unlock()

	if hasPermit {
		g.leave()
	}
}

// leave ends a call and lets the next one begin.
func (g *authGate) leave() {
	if g.limit == 0 {
		return
	}

	g.mu.Lock()
	defer g.mu.Unlock()
	next := g.nextLocked()
	if next == nil {
		g.running--
		return
	}

	w := next.Value.(*authWaiter)
	w.moveTo(nil)
	close(w.permit)
}

// nextLocked returns the waiter that gets the next permit, or nil. It requires g.mu.
func (g *authGate) nextLocked() *list.Element {
	handshake := cmp.Or(g.handshakes.Front(), g.overdue.Front())
	if g.open.Len() > 0 && g.overtakes < maxOvertakes {
		g.overtakes++
		return g.open.Front()
	}

	g.overtakes = 0
	return cmp.Or(handshake, g.open.Front())
}

// authenticate calls check with the permit of a handshake. The wait for the permit does not count
// for the deadline, which is zero if there is none.
func (g *authGate) authenticate(
	ctx context.Context, overdueAfter time.Duration, deadline time.Time, check func(context.Context) (Identity, error),
) (Identity, error) {
	left := time.Until(deadline)
	if err := g.enterHandshake(ctx, overdueAfter); err != nil {
		return Identity{}, fmt.Errorf("the handshake was waiting for Config.MaxAuthCalls: %w", err)
	}
	defer g.leave()

	if !deadline.IsZero() {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, left)
		defer cancel()
	}
	return check(ctx)
}
