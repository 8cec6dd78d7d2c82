package dbrouter

import (
	"context"
	"errors"
	"time"
)

// Why calls on an old master are ended.
var (
	errFenced    = errors.New("dbrouter: the master was replaced")
	errAbandoned = errors.New("dbrouter: the master stopped responding and was replaced")
)

// replaced reports whether cause is one of them.
func replaced(cause error) bool { return cause == errFenced || cause == errAbandoned }

// drain closes a retired pool when its last user is gone: database/sql counts rows, transactions and connections as in use.
func (r *Router) drain(s *source) {
	if s.stop != nil {
		s.stop()
	}
	s.db.SetMaxIdleConns(-1)
	timeout := r.top.Load().cfg.DrainTimeout
	r.drainMu.Lock()
	r.draining[s] = struct{}{}
	r.drainMu.Unlock()
	if !r.spawn(func() {
		tick := time.NewTicker(10 * time.Millisecond)
		defer tick.Stop()
		end := time.NewTimer(timeout)
		defer end.Stop()
		open := true
		for s.db.Stats().InUse > 0 && open {
			select {
			case <-tick.C:
			case <-end.C:
				open = false
			case <-r.ctx.Done():
				open = false
			}
		}
		_ = s.close()
		// Whoever still holds a connection keeps it: it is closed when he gives it back. Stats counts it until then.
		tick.Reset(time.Second)
		for s.db.Stats().InUse > 0 {
			select {
			case <-tick.C:
			case <-r.ctx.Done():
				return
			}
		}
		r.drainMu.Lock()
		delete(r.draining, s)
		r.drainMu.Unlock()
	}) {
		_ = s.close()
	}
}

// fence lets the calls of a new master wait until nothing is under way on the old one.
func (r *Router) fence(t *topology, old *source) {
	release := func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		if now := r.top.Load(); now.generation == t.generation && !now.closed {
			next := *now
			next.hold = nil
			r.top.Store(&next)
		}
		close(t.hold)
	}
	if !r.spawn(func() {
		defer release()
		idle := func(d time.Duration) bool {
			end := time.NewTimer(d)
			defer end.Stop()
			tick := time.NewTicker(2 * time.Millisecond)
			defer tick.Stop()
			for old.db.Stats().InUse > 0 {
				select {
				case <-tick.C:
				case <-end.C:
					return false
				case <-r.ctx.Done():
					return false
				}
			}
			return true
		}
		if !idle(t.cfg.FenceOldMaster) {
			old.flights.CancelAll(errFenced)
			idle(time.Second)
		}
		_ = old.db.Close() // whoever was about to begin there begins on the new one
	}) {
		close(t.hold)
	}
}

// abandon ends the calls on the master of a retired topology once that is found away. They would wait for a machine that is gone, or in a
// pooler's queue, until their deadline; and should the old master come back, write there.
func (r *Router) abandon(old *topology) {
	s := old.master
	for misses := 0; ; {
		again := time.After(probeAgain)
		_, err := s.observe(r.ctx)
		away := err != nil && (errors.Is(err, context.DeadlineExceeded) || old.classify(err) == FaultConnection)
		if r.ctx.Err() != nil || err != nil && err.Error() == closedText { // drained
			return
		}
		if misses++; !away {
			misses = 0
		}
		if misses == s.patience() || noServer(err) {
			break
		}
		if misses == 1 {
			continue // that connection may have ended long ago
		}
		select {
		case <-again:
		case <-r.ctx.Done():
		}
	}
	_ = s.db.Close() // whoever was about to begin there begins on the new one
	s.flights.CancelAll(errAbandoned)
}
