package dbrouter

import (
	"context"
	"errors"
	"sync/atomic"
	"time"
)

// successorWait bounds awaitSuccessor, and is also the age up to which it trusts a probe.
const successorWait = 4 * probeTimeout

// awaitSuccessor holds back a new connection of the master's pool that leads to a read-only server.
// This process may have missed a failover, while it was paused or cut off, and the server may be a
// lagging replica by now.
//
// If discovery replaces the pool, the connection fails as if that were closed, and its call moves
// to the new one. If discovery finds no successor, the connection may serve reads.
func (r *Router) awaitSuccessor(ctx context.Context, s *source) error {
	if ctx.Value(pingKey{}) != nil {
		return errPingOnly
	}

	if limit := min(successorWait, r.top.Load().cfg.MasterWait); limit > 0 && !s.retired.Load() {
		wait, cancel := context.WithTimeout(ctx, limit)
		defer cancel()
		for d := r.startDiscovery(); d != nil && wait.Err() == nil && !d.vacancy.confirmed(); {
			select {
			case <-d.done:
				cancel()
			case <-time.After(masterRetryInterval):
			}
		}
	}

	r.mu.Lock() // install retires a source before it publishes the next
	defer r.mu.Unlock()
	if s.retired.Load() || r.top.Load().closed {
		return errors.New(poolClosedText)
	}
	return ctx.Err()
}

type pingKey struct{}

// errPingOnly ends a ping's dial to a read-only server, which has responded by then.
var errPingOnly = errors.New("dbrouter: the server is read-only")

// pingNow pings s without waiting in awaitSuccessor, and pools no connection that skipped that wait.
func (s *source) pingNow(ctx context.Context) error {
	err := s.db.PingContext(context.WithValue(ctx, pingKey{}, true))
	if errors.Is(err, errPingOnly) {
		return nil
	}
	return err
}

// A vacancy is a search's evidence that the master has no successor: every candidate has been
// probed since the master last failed, and none could be chosen.
type vacancy struct {
	asOf atomic.Pointer[time.Time] // when the oldest of its probes began; nil without evidence
	// lastFailure is when a probe of the master last failed. Earlier probes of the others do not
	// count, because this process may have been cut off from them all.
	lastFailure time.Time
}

// update takes the results from which the search could not choose a master.
func (v *vacancy) update(current, redialed *candidate, others []*candidate) {
	if current.err != nil {
		v.lastFailure = time.Now()
	}

	oldest := current.asOf
	for _, cand := range append([]*candidate{redialed}, others...) {
		if cand.asOf.Before(oldest) {
			oldest = cand.asOf
		}
	}

	if oldest.After(v.lastFailure) {
		v.asOf.Store(&oldest)
	} else {
		v.asOf.Store(nil)
	}
}

func (v *vacancy) confirmed() bool {
	asOf := v.asOf.Load()
	return asOf != nil && time.Since(*asOf) < successorWait
}
