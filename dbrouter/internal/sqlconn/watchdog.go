package sqlconn

import (
	"context"
	"errors"
	"math"
	"sync"
	"sync/atomic"
	"time"
)

// unlimited is the timeout of a wait that only its context ends.
const unlimited time.Duration = math.MaxInt64

// A wait describes how long a call waits for each response of the server.
type wait struct {
	call    *Call // or nil, in which case the wait is not timed
	timeout time.Duration
}

func waitOf(ctx context.Context, timeout time.Duration) wait {
	call, _ := ctx.(*Call)
	return wait{call, timeout}
}

// A watchdog ends a connection's call if the server stays silent for the call's timeout and then
// for Options.Margin. A deadline would not do, because it would count the time that the program
// spends between rows and between the statements of a transaction.
//
// The timer keeps running between waits, so that most of them need not touch it.
type watchdog struct {
	expired atomic.Bool

	mu       sync.Mutex
	call     *Call // the call that is waiting, or nil
	tx       *Call // the call of its transaction, or nil
	deadline time.Time
	overdue  bool // the timeout has passed, and deadline is the end of the margin
	timer    *time.Timer
	fires    time.Time // zero if the timer is not running
}

// watch starts to time a wait, unless that is part of another. Pass its result to unwatch.
func (c *Conn) watch(w wait) (started bool) {
	if w.call == nil || w.timeout == unlimited || c.dead() {
		return false
	}
	d := &c.watchdog
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.call != nil {
		return false
	}
	d.call, d.deadline, d.overdue = w.call, time.Now().Add(w.timeout), false
	if c.tx != nil {
		d.tx = c.tx.call
	}
	if d.fires.IsZero() || d.fires.After(d.deadline) {
		c.scheduleLocked()
	}
	return true
}

// unwatch ends a wait. It reports an expiry before the call can be retried on another connection.
func (c *Conn) unwatch(started bool) {
	if !started {
		return
	}
	d := &c.watchdog
	d.mu.Lock()
	d.call, d.tx = nil, nil
	d.mu.Unlock()
	if c.dead() {
		c.pool.Silent()
	}
}

func (c *Conn) scheduleLocked() {
	d := &c.watchdog
	d.fires = d.deadline
	if d.timer == nil {
		d.timer = time.AfterFunc(time.Until(d.fires), c.checkWait)
	} else {
		d.timer.Reset(time.Until(d.fires))
	}
}

// checkWait runs when the timer fires.
func (c *Conn) checkWait() {
	d := &c.watchdog
	d.mu.Lock()
	defer d.mu.Unlock()
	d.fires = time.Time{}
	switch {
	case d.call == nil:
	case time.Now().Before(d.deadline):
		c.scheduleLocked()
	case !d.overdue:
		// The margin counts from now, so that a process that was paused can still read its response.
		d.deadline, d.overdue = time.Now().Add(c.pool.Margin()), true
		c.scheduleLocked()
	default:
		d.expired.Store(true)
		d.tx.abort(ErrSilent)
		d.call.abort(ErrSilent)
	}
}

func (d *watchdog) stop() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.timer != nil {
		d.timer.Stop()
	}
}

// dead reports whether the watchdog has ended a call on the connection.
func (c *Conn) dead() bool { return c.watchdog.expired.Load() }

// explainSilence replaces the error of a call that the watchdog, and not the program, has canceled.
func (c *Conn) explainSilence(err error) error {
	if err != nil && c.dead() && errors.Is(err, context.Canceled) && !errors.Is(err, ErrUnknownOutcome) {
		return ErrSilent
	}
	return err
}
