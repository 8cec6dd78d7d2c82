package election

import (
	"context"
	"iter"
	"time"
)

// State is this node's view of the leadership.
type State struct {
	LeaderID string    // empty if there is no leader or it is unknown
	Term     uint64    // the latest known term
	Known    bool      // false until the cluster's view has settled, and while the database is down
	Leading  bool      // the result of IsLeader
	Since    time.Time // when this node first saw LeaderID and Term
	Reason   string    // a human-readable explanation
}

// State returns the current state.
func (e *Elector) State() State {
	e.mu.Lock()
	s := e.state
	e.mu.Unlock()
	if s.Leading && !e.IsLeader() {
		return s.lapsed()
	}
	return s
}

// lapsed returns the state of a leader whose lease has lapsed before the loop could publish that.
func (s State) lapsed() State {
	s.Leading = false
	s.Known = false
	s.LeaderID = ""
	s.Reason = "the lease was not renewed in time"
	return s
}

// Watch yields the current state and then each change. A slow consumer skips intermediate states
// but always gets the latest. The sequence ends when ctx ends or the Elector is closed.
func (e *Elector) Watch(ctx context.Context) iter.Seq[State] {
	return func(yield func(State) bool) {
		var last State
		first := true
		for {
			e.mu.Lock()
			s := e.state
			changed := e.changed
			done := e.done
			e.mu.Unlock()

			if first || s != last {
				last = s
				first = false
				if ctx.Err() != nil || !yield(s) {
					return
				}
				continue
			}

			if done {
				return
			}
			select {
			case <-changed:
			case <-ctx.Done():
				return
			}
		}
	}
}

// setStateLocked stores s. It keeps Since unless the leader, the term or Known has changed.
func (e *Elector) setStateLocked(s State) {
	s.Since = e.state.Since
	if s.LeaderID != e.state.LeaderID || s.Term != e.state.Term || s.Known != e.state.Known {
		s.Since = time.Now().Round(0)
	}
	e.state = s
	e.history.add(s)
}
