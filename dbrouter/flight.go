package dbrouter

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"
)

// flights are the calls under way on a source. They are cancelled when a replica is found hung, and when an old master is fenced or abandoned.
type flights struct {
	mu   sync.Mutex
	ring flight // its head
}

type flight struct {
	cancel     context.CancelCauseFunc
	detach     func() bool // lets go of the caller's context without cancelling; or nil
	prev, next *flight
	cut        error // why it was cancelled; guarded by flights.mu
}

// errLanded is why the context of a flight ends that nothing has cut short.
var errLanded = errors.New("dbrouter: the call is over")

var flightPool = sync.Pool{New: func() any { return new(flight) }}

func (fs *flights) add(f *flight) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	if fs.ring.next == nil {
		fs.ring.next, fs.ring.prev = &fs.ring, &fs.ring
	}
	f.prev, f.next = fs.ring.prev, &fs.ring
	f.prev.next, fs.ring.prev = f, f
}

// remove takes a flight out and returns why it was cancelled meanwhile, or nil.
func (fs *flights) remove(f *flight) (cut error) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	f.prev.next, f.next.prev = f.next, f.prev
	return f.cut
}

// abort cancels all.
func (fs *flights) abort(why error) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	if fs.ring.next == nil {
		return
	}
	for f := fs.ring.next; f != &fs.ring; f = f.next {
		f.cut = why
		f.cancel(why)
	}
}

// begin begins a flight and returns its context.
func (fs *flights) begin(ctx context.Context) (context.Context, *flight) {
	f := flightPool.Get().(*flight)
	ctx, f.cancel = context.WithCancelCause(ctx)
	fs.add(f)
	return ctx, f
}

// end ends a flight whose result is complete; it returns why it was cancelled meanwhile, or nil.
func (fs *flights) end(f *flight) (cut error) {
	cut = fs.remove(f)
	if f.detach != nil {
		f.detach()
	} else {
		f.cancel(errLanded)
	}
	*f = flight{}
	flightPool.Put(f)
	return cut
}

// lease is the context of a flight whose result outlives the call: rows, a transaction. database/sql hands it to the guardedConn, which sees
// them end.
type lease struct {
	context.Context
	flights *flights
	flight  *flight
	receipt string // a statement for the transaction to run before its COMMIT, or ""

	audit atomic.Pointer[txAudit] // set for a transaction of RunTx
}

// leaseOf returns ctx as a lease, or nil.
func leaseOf(ctx context.Context) *lease {
	l, _ := ctx.(*lease)
	return l
}

// end ends the flight. l may be nil.
func (l *lease) end() {
	if l != nil {
		l.flights.end(l.flight)
	}
}

// lease begins a flight whose context ends with it.
func (fs *flights) lease(ctx context.Context) *lease {
	ctx, f := fs.begin(ctx)
	return &lease{Context: ctx, flights: fs, flight: f}
}

// leaseRows begins a flight whose context does not end with it: Err of rows that were closed early would tell of that.
func (fs *flights) leaseRows(ctx context.Context) *lease {
	l := fs.lease(context.WithoutCancel(ctx))
	cancel := l.flight.cancel
	l.Context, l.flight.detach = detached{l.Context, ctx}, context.AfterFunc(ctx, func() { cancel(context.Cause(ctx)) })
	if ctx.Err() != nil {
		cancel(context.Cause(ctx))
	}
	return l
}

// detached is a context that is cancelled when the caller's ends, without being its child.
type detached struct {
	context.Context
	caller context.Context
}

func (d detached) Deadline() (time.Time, bool) { return d.caller.Deadline() }

func (d detached) Err() error {
	if err := d.Context.Err(); err == nil || d.caller.Err() == nil {
		return err
	}
	return d.caller.Err()
}

// guard begins the flight of an attempt and returns its context. It is over with land or retain.
func (c *read) guard(ctx context.Context) context.Context {
	if c.isHung = false; c.s.role == roleMaster || c.s.role == roleRead {
		return ctx
	}
	ctx, c.flight = c.s.flights.begin(ctx)
	return ctx
}

// land ends a flight whose result is complete.
func (c *read) land() {
	if c.flight != nil {
		c.isHung = c.s.flights.end(c.flight) != nil
		c.flight = nil
	}
}

// leased is guard for a call whose result outlives it: rows, a transaction.
func (c *read) leased(ctx context.Context, begin func(*flights, context.Context) *lease) context.Context {
	if c.isHung = false; c.s.role == roleMaster || c.s.role == roleRead {
		return ctx
	}
	l := begin(&c.s.flights, ctx)
	c.flight = l.flight
	return l
}

// retain leaves the end of a flight to the end of what was made in it.
func (c *read) retain() { c.flight = nil }
