package dbrouter

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nines-go/nines/dbrouter/internal/position"
	"github.com/nines-go/nines/internal/backoff"
	"github.com/nines-go/nines/internal/sqlconn/sqlscan"
	"github.com/nines-go/nines/internal/wake"
)

// Reading the router's own writes
//
// A read through Router.DB without a session must see every write that the router has completed:
//
//  1. The master's connections count each write as it ends (sqlconn.WriteObserver), whichever
//     handle it came from.
//  2. A writeMark pairs a count with a probe of the master that was sent afterwards, so the probe's
//     position includes those writes. All reads up to that count share the mark.
//  3. A replica may serve the read if it has that position. Waiting for one, replicas without a
//     position and connGuard work as for a session; see session_tracker.go.
//
// Once Router.DB has been called, marks are also made in the background (markWrites). The position
// of the last write is then usually known if the master fails, and reads can continue.

const (
	// markInterval is the least time between two marks that no read has asked for.
	markInterval = 25 * time.Millisecond
	// recheckInterval is the least time between two probes of a replica that is known to be behind.
	recheckInterval = 5 * time.Millisecond
	// walPageSize is PostgreSQL's default wal_block_size.
	walPageSize = 8192
)

// writeLog counts the writes of a router, and holds the master's position after them.
type writeLog struct {
	count atomic.Uint64
	last  atomic.Int64              // when the last write ended, in Unix nanoseconds
	known atomic.Pointer[writeMark] // the newest mark whose probe has succeeded, or nil
	wake  chan struct{}             // has a value after a write

	received atomic.Pointer[receivedMark] // see drainedReplica; or nil

	mu      sync.Mutex
	pending *writeMark // the newest mark, or nil
}

// writeMark is a probe of master that was sent after count writes had ended.
type writeMark struct {
	count  uint64
	master *source
	probe  *sharedProbe
}

// receivedMark is what the replicas had received after count writes had ended.
type receivedMark struct {
	count uint64
	at    position.Position
}

// note records a write that has ended.
func (w *writeLog) note() {
	storeMax(&w.last, time.Now().UnixNano())
	w.count.Add(1)
	wake.Send(w.wake)
}

// position returns the position of the newest successful mark, and whether that mark is from
// master and includes count writes.
func (w *writeLog) position(master *source, count uint64) (at position.Position, current bool) {
	m := w.known.Load()
	if m == nil {
		return nil, false
	}
	return m.probe.result.minPos, m.master == master && m.count >= count
}

// failed reports whether a probe of master has failed to find a position that includes count
// writes.
func (w *writeLog) failed(master *source, count uint64) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	m := w.pending
	return m != nil && m.master == master && m.count >= count && m.probe.withoutPosition()
}

// await returns a position of master that includes count writes. It calls probe only if no earlier
// probe will do.
func (w *writeLog) await(ctx context.Context, master *source, count uint64, probe func(*source) *sharedProbe) (position.Position, error) {
	w.mu.Lock()
	m := w.pending
	if m == nil || m.master != master || m.count < count || m.probe.withoutPosition() {
		m = &writeMark{count: w.count.Load(), master: master}
		m.probe = probe(master)
		w.pending = m
	}
	w.mu.Unlock()

	v, err := m.probe.wait(ctx)
	if err != nil || v.minPos == nil {
		return nil, err
	}
	if master.ambiguous() {
		return nil, errSeveralMasters
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	if old := w.known.Load(); old == nil || old.count <= m.count {
		w.known.Store(m)
	}
	return v.minPos, nil
}

// writeObserver passes the writes on the connections of a master to its router.
type writeObserver struct{ s *source }

func (o writeObserver) MayWrite(ctx context.Context, query string) bool {
	r := o.s.router.Load()
	return r != nil && r.classOf(ctx, query) >= sqlscan.Doubtful
}

func (o writeObserver) Wrote() {
	if r := o.s.router.Load(); r != nil {
		r.writes.note()
	}
}

// openRouters holds the routers of this process that are not closed, as keys.
var openRouters sync.Map

// inheritWrites makes a new router's reads see what the process has already written to the same
// master through its other routers, as a second pool of the bare driver would.
func (r *Router) inheritWrites() {
	master := r.top.Load().master.lastProbe.Load()
	for key := range openRouters.Range {
		other := key.(*Router)
		if other.writes.count.Load() > 0 && master.SameServer(&other.top.Load().master.lastProbe.Load().Report) {
			r.writes.note()
		}
	}

	openRouters.Store(r, nil)
}

// markWrites fetches the master's position after writes, until the router is closed.
func (r *Router) markWrites() {
	for {
		select {
		case <-r.ctx.Done():
			return
		case <-r.writes.wake:
		}

		if t := r.top.Load(); t.hasReplicas() && t.master.inRotation() {
			_, _ = r.writePosition(r.ctx, t, r.writes.count.Load()) // the next read tries again
		}
		_ = backoff.Sleep(r.ctx, markInterval)
	}
}

var errMasterDown = errors.New("the master is down")

// writePosition returns a position that includes the router's first count writes, or nil if the
// master reports none. The error is errMasterDown if the master is known to be unavailable, as
// opposed to slow.
func (r *Router) writePosition(ctx context.Context, t *topology, count uint64) (position.Position, error) {
	if at, current := r.writes.position(t.master, count); current {
		return at, nil
	}
	if t.master.lastProbe.Load().lacksPosition() {
		return nil, nil
	}

	if !t.master.inRotation() &&
		(t.master.timeoutCount() >= t.master.maxTimeouts() || r.writes.failed(t.master, count)) {
		return nil, errMasterDown // its monitor notices when it is back
	}

	for try := 0; ; try++ {
		at, err := r.writes.await(ctx, t.master, count, r.freshProbe)
		switch {
		case err == nil || err == errSeveralMasters || contextEnded(ctx):
			return at, err
		case !t.master.inRotation():
			return nil, errMasterDown
		case errors.Is(err, context.DeadlineExceeded) || t.classify(err) != FaultConnection:
			return nil, err
		case loginFailed(err):
			return nil, errMasterDown
		case try == probeConns: // each of the old connections may fail once
			return nil, err
		}
	}
}

// requireOwnWrites moves the read from the replica c.s to another source if that replica may lack a
// write that the router has completed.
func (c *readCall) requireOwnWrites(ctx context.Context) {
	if !c.ownWrites || c.s.role == roleMaster || c.s.role == roleRead {
		return
	}

	r := c.rd.r
	count := r.writes.count.Load()
	if count == 0 {
		return
	}

	at, current := r.writes.position(c.t.master, count)
	c.need = requirement{pos: at, asOf: r.writes.last.Load() + int64(lagMargin)}
	if current && c.s.satisfies(c.need) {
		return
	}

	c.s = c.replicaWithOwnWrites(ctx, count, current)
	if c.s == nil {
		c.s = c.t.master
		r.sessionReads.master.Add(1)
	}
}

// replicaWithOwnWrites completes c.need and returns a replica that satisfies it, or nil. It prefers
// c.s. current says that c.need includes count writes already.
func (c *readCall) replicaWithOwnWrites(ctx context.Context, count uint64, current bool) *source {
	r := c.rd.r
	t := c.t
	if r.knownBehind(t.rotation(c.rd.search), c.need.pos) {
		return nil
	}

	if !current {
		at, err := r.writePosition(ctx, t, count)
		if err == errMasterDown {
			return c.drainedReplica(ctx, count)
		} else if err != nil {
			return nil
		}
		c.need.pos = at
		c.need.byTime = at == nil
	}

	if c.s.satisfies(c.need) {
		return c.s
	}

	s := c.rd.caughtUpReplica(t, c.need, c.tried)
	if s == nil && !c.need.byTime {
		s = c.rd.awaitReplica(ctx, t, c.need, c.tried)
		if s != nil {
			r.sessionReads.waited.Add(1)
		}
	}
	return s
}

// knownBehind reports whether each of the replicas has recently failed to reach a part of at in
// time, and still lacks it. A read then needs neither the master's position nor a wait.
func (r *Router) knownBehind(replicas []*source, at position.Position) bool {
	for _, s := range replicas {
		if !s.missed(at) {
			return false
		}
	}

	for _, s := range replicas {
		if time.Since(s.lastProbe.Load().Sent) >= recheckInterval {
			r.recentProbe(s)
		}
	}
	return len(replicas) > 0
}

// drainedReplica serves a read after the master has failed without reporting the position of the
// first count writes. It returns a replica that has the last known position, all that any replica
// had received after those writes and all that any has applied, or nil. Waiting for proof instead
// would make every read fail for as long as the master is down.
func (c *readCall) drainedReplica(ctx context.Context, count uint64) *source {
	r := c.rd.r
	replicas := c.t.rotation(true)

	received := r.writes.received.Load()
	if received == nil || received.count < count {
		// The replicas are probed only once, since they may go on receiving the writes of other
		// nodes.
		received = &receivedMark{count: count}
		var probes []*sharedProbe
		for _, s := range replicas {
			probes = append(probes, r.freshProbe(s))
		}

		for _, p := range probes {
			v, err := p.wait(ctx)
			if err != nil {
				continue
			}

			// A log that ends with a page usually ends inside a record, which cannot be applied.
			endsWithPage := v.maxPos.IsWAL() && v.maxPos.LSN()%walPageSize == 0
			if !endsWithPage {
				received.at = received.at.Merge(v.maxPos)
			}
		}

		if ctx.Err() != nil {
			return nil
		}
		r.writes.received.Store(received)
	}

	c.need.pos = c.need.pos.Merge(received.at)
	for _, s := range replicas {
		c.need.pos = c.need.pos.Merge(s.lastProbe.Load().minPos)
	}

	if s := c.rd.caughtUpReplica(c.t, c.need, c.tried); s != nil {
		return s
	}
	return c.rd.awaitReplica(ctx, c.t, c.need, c.tried)
}
