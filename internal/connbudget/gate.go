package connbudget

import (
	"context"
	"slices"
	"time"

	"github.com/nines-go/nines/internal/cpulag"
)

const (
	// maxPerPart is the number of connections that the background work of one part borrows at once,
	// and thus what a lock on its tables can cost. Its side work has the same bound; see SideWork.
	maxPerPart = 2
	// maxWithSideWork bounds both together. Blocked side work leaves the main work one connection.
	maxWithSideWork = maxPerPart + 1
	// maxPolls is the number of idle connections that database/sql keeps by default. Each further
	// poll in flight would open a connection and close it again.
	maxPolls = 2
	// overdueAfter is the age from which a statement no longer holds back the polls of other parts.
	overdueAfter = time.Second
	// maxUrgentWait is how long an urgent statement waits for those of other parts.
	maxUrgentWait = 250 * time.Millisecond
	// maxPoolWait is how long a wait for the pool counts against a part. Beyond that, the part's
	// loops wait side by side, so that a busy program does not delay each by the waits of all.
	maxPoolWait = 250 * time.Millisecond
)

// A gate decides when the background statements of one pool may borrow a connection. mu guards it.
type gate struct {
	queue    []*turn // in the order of admission
	admitted []*turn
}

// A turn is the passage of one statement or transaction through a gate. mu guards its flags.
type turn struct {
	budget *budget
	part   any
	class  class
	scope  scope
	ready  chan struct{} // closed at the admission
	aging  *time.Timer

	overdue   bool // overdueAfter has passed since it joined the queue
	impatient bool // it no longer waits for other parts
	starved   bool // it has waited for the pool for maxPoolWait
	connected bool
	ended     bool
}

// awaitTurn waits until the gate admits the background work of ctx. The caller must end the turn,
// which is nil for work that needs none.
func (p Pool) awaitTurn(ctx context.Context) (*turn, error) {
	forProgram := onProgramPool(ctx) && !IsHousekeeping(ctx)
	if forProgram || !p.Governs(ctx) {
		return nil, nil
	}

	t := p.ref().enqueue(p.Part, classOf(ctx), scopeOf(ctx))
	if closed(t.ready) {
		return t, nil
	}

	if t.class.urgent() {
		defer t.setAfter(maxUrgentWait, &t.impatient).Stop()
	} else if deadline, ok := ctx.Deadline(); ok {
		defer t.setAfter(time.Until(deadline)/2, &t.impatient).Stop()
	}

	select {
	case <-t.ready:
		return t, nil
	case <-ctx.Done():
	}

	defer t.end()
	if ctx.Err() == context.DeadlineExceeded {
		t.budget.scheduleProbe(p) // The next error can then name the cause.
	}
	return nil, t.budget.lateError(ctx)
}

// borrowInTurn is borrow behind the gate. The turn ends when the connection is given back.
func (p Pool) borrowInTurn(ctx context.Context) (*Conn, error) {
	for {
		t, err := p.awaitTurn(ctx)
		if err != nil {
			return nil, err
		}
		if t == nil {
			return p.borrow(ctx)
		}

		starving := t.setAfter(cpulag.Extend(maxPoolWait), &t.starved)
		c, err := p.borrow(ctx)
		starving.Stop()
		if err != nil {
			t.end()
			return nil, err
		}

		c.turn = t
		if t.connect() {
			return c, nil
		}
		c.Release()
	}
}

// Admit waits at the gate for background work that takes its own connection, as from a Wrapped DB.
// The caller calls done when it has returned the connection.
func (p Pool) Admit(ctx context.Context) (done func(), err error) {
	t, err := p.awaitTurn(ctx)
	if err != nil {
		return nil, err
	}

	stop := context.AfterFunc(ctx, t.endAfterAbort)
	return func() {
		stop()
		t.end()
	}, nil
}

// enqueue returns a new turn, which takes over the caller's reference to b.
func (b *budget) enqueue(part any, class class, scope scope) *turn {
	t := &turn{budget: b, part: part, class: class, scope: scope, ready: make(chan struct{})}
	t.aging = t.setAfter(overdueAfter, &t.overdue)

	mu.Lock()
	defer mu.Unlock()
	if class == urgentPoll {
		b.queue = slices.Insert(b.queue, 0, t)
	} else {
		b.queue = append(b.queue, t)
	}
	b.admitLocked()
	return t
}

// admitLocked admits every turn of the queue for which there is room.
func (g *gate) admitLocked() {
	waiting := g.queue[:0]
	for _, t := range g.queue {
		if g.partHasRoomLocked(t) && g.pollsHaveRoomLocked(t) {
			g.admitted = append(g.admitted, t)
			close(t.ready)
		} else {
			waiting = append(waiting, t)
		}
	}

	clear(g.queue[len(waiting):])
	g.queue = waiting
}

// partHasRoomLocked applies maxPerPart and maxWithSideWork. A part runs one sweep at a time, and
// one transaction of mixed work.
func (g *gate) partHasRoomLocked(t *turn) bool {
	var all, main, side int
	for _, other := range g.admitted {
		waitsForPool := other.starved && !other.connected
		if other == t || other.part != t.part || waitsForPool {
			continue
		}

		bothSweep := t.class == sweep && other.class == sweep
		bothMixed := t.scope == mixedWork && other.scope == mixedWork
		if bothSweep || bothMixed {
			return false
		}

		all++
		if other.scope != sideWork {
			main++
		}
		if other.scope != mainWork {
			side++
		}
	}

	if t.scope != mainWork && side >= maxPerPart {
		return false
	}
	// Side work waits for the main work too, so that it adds nothing once that is blocked.
	return main < maxPerPart && all < maxWithSideWork
}

// pollsHaveRoomLocked applies maxPolls. While a statement is overdue, all other housekeeping shares
// one connection instead, so that a locked table adds little to what the library takes.
func (g *gate) pollsHaveRoomLocked(t *turn) bool {
	if t.class == work || t.impatient {
		return true
	}

	var overdue, immediates, polls int
	for _, other := range g.admitted {
		switch {
		case other.overdue:
			overdue++
		case other.class == immediate:
			immediates++
		case other.class != work:
			polls++
		}
	}

	if overdue > 0 {
		return immediates+polls == 0
	}
	return t.class == immediate || polls < maxPolls
}

// setAfter sets one of the turn's flags after a delay, each of which can make room at the gate.
func (t *turn) setAfter(delay time.Duration, flag *bool) *time.Timer {
	return time.AfterFunc(delay, func() {
		mu.Lock()
		defer mu.Unlock()
		*flag = true
		t.budget.admitLocked()
	})
}

// connect records that t has a connection. It returns false if other statements of the part have
// taken its place while it was starved.
func (t *turn) connect() bool {
	mu.Lock()
	defer mu.Unlock()
	t.connected = t.budget.partHasRoomLocked(t)
	return t.connected
}

// end makes room for the next turn. It may be called repeatedly, and on nil.
func (t *turn) end() {
	if t == nil {
		return
	}
	t.aging.Stop()

	mu.Lock()
	defer mu.Unlock()
	if t.ended {
		return
	}
	t.ended = true

	b := t.budget
	isThis := func(other *turn) bool { return other == t }
	b.queue = slices.DeleteFunc(b.queue, isThis)
	b.admitted = slices.DeleteFunc(b.admitted, isThis)
	b.admitLocked()
	b.unrefLocked()
}

// endAfterAbort ends the turn of a canceled statement even if that never returns, as with a silent
// lib/pq connection below a wrapper that hides it. Two of those must not stop their part for good.
func (t *turn) endAfterAbort() {
	if t != nil {
		time.AfterFunc(2*severAfter, t.end)
	}
}
