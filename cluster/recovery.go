package cluster

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/nines-go/nines/cluster/internal/control"
	"github.com/nines-go/nines/internal/backoff"
)

// recoveryInterval separates the attempts to end the time for recovery.
const recoveryInterval = 200 * time.Millisecond

// recovery shortens the time after an outage of the database in which a node with SQLLinks excuses
// its peers and has no authority. That time is needed while a peer may still lack the database, may
// consider this node failed, or may have started without finding it.
type recovery struct {
	detector *detector
	registry *registry
}

// run acts on the end of each stall until ctx ends.
func (r recovery) run(ctx context.Context) {
	table := r.detector.sql.endpoint
	for {
		select {
		case <-ctx.Done():
			return
		case <-table.Resumed():
		}
		for s := table.State(); s.Recovering && s.Stalled == 0; s = table.State() {
			if began := time.Now(); r.peersRespond(ctx) && r.nobodyOutside(ctx) {
				table.EndRecovery(began)
			}
			if backoff.Sleep(ctx, recoveryInterval) != nil {
				return
			}
		}
	}
}

// peersRespond makes two round trips to each member behind the table. Rows that have waited in the
// table prove nothing. After the first round trip, this node has responded to the member's
// heartbeats. After the second, the member has read those responses, so it waits for this node
// again.
func (r recovery) peersRespond(ctx context.Context) bool {
	d := r.detector
	ctx, cancel := context.WithTimeout(ctx, handshakeTimeoutFactor*d.timeout)
	defer cancel()
	var failed atomic.Bool
	view := d.roster.alive()
	forEachConcurrently(view, func(id string) {
		if d.roster.member(id).Database {
			d.mesh.Redial(id, time.Time{})
			for range 2 {
				if d.roundTrip(ctx, id) != nil {
					failed.Store(true)
				}
			}
		}
	})
	return view != nil && !failed.Load()
}

// nobodyOutside reads discovery, and reports whether no process outside the view may be running.
func (r recovery) nobodyOutside(ctx context.Context) (ok bool) {
	if _, err := r.registry.read(ctx); err == nil {
		r.registry.roster.withControl(func(m *control.Machine) { ok = !m.RowsContested(time.Now()) })
	}
	return ok
}
