package dbrouter

import (
	"context"
	"errors"
	"time"

	"github.com/nines-go/nines/dbrouter/internal/position"
)

// demand is what a replica must have to serve a read. It is given both as a position and as a
// time, for replicas that report only their lag.
type demand struct {
	at     position.Position
	since  int64 // everything that the master had then, in Unix nanoseconds; 0 demands nothing
	byTime bool  // the master's position is unknown, so only since counts
}

// has reports whether the source met d when it was last probed.
func (s *source) has(d demand) bool { return s.meets(s.view.Load(), d) }

func (s *source) meets(v *view, d demand) bool {
	if v.at != nil && !d.byTime {
		return v.at.Covers(d.at)
	}
	return !(v.pending() && len(d.at) > 0) && d.since <= s.caughtUp.Load()
}

// pending reports whether it is still open whether the source has a usable position.
func (v *view) pending() bool { return v.why == errUnprobed || v.why == errMasterUnprobed }

// unpositioned reports whether the source is known to have no usable position.
func (v *view) unpositioned() bool { return v.at == nil && !v.pending() }

// staleDemand returns the demand of a read that accepts data up to the given age.
func (r *Router) staleDemand(ctx context.Context, t *topology, age time.Duration) demand {
	d := demand{at: r.past.ago(age), since: max(time.Now().UnixNano()-int64(age), 1)}
	if d.at == nil {
		d.at, _ = r.masterPosition(ctx, t)
	}
	d.byTime = d.at == nil
	return d
}

var errSeveralMasters = errors.New("its connections lead to several servers")

// masterPosition returns a position that includes every call on the master that has ended, or nil
// if the master reports none.
func (r *Router) masterPosition(ctx context.Context, t *topology) (position.Position, error) {
	if t.master.view.Load().unpositioned() {
		return nil, nil // the prober notices if that changes
	}
	v, err := r.ask(t.master).wait(ctx)
	if err != nil {
		return nil, err
	}
	if t.master.ambiguous() {
		return nil, errSeveralMasters
	}
	return v.at, nil
}

// ambiguous reports whether a call on the master may have run on another server than its probes.
func (s *source) ambiguous() bool { return s.servers.split.Load() || s.pooler && s.servers.balanced() }
