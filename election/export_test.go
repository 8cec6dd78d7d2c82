package election

import (
	"sync/atomic"
	"time"
)

// Oversleep makes the lease expire by the wall clock before any timer fires, as after a suspension
// of the machine. The effect lasts until the loop next publishes its status.
func (e *Elector) Oversleep() {
	t := *e.held.Load()
	t.validFrom.Wall -= e.timeouts.lease
	e.held.Store(&t)
}

// AllowSkips prepares for calls of Skip. Call it before Run.
func (e *Elector) AllowSkips() { e.clock.ahead = new(atomic.Int64) }

// Skip sets the Elector's clock ahead.
func (e *Elector) Skip(d time.Duration) {
	e.clock.ahead.Add(int64(d))
	e.wake()
}

// Oversleep is like Elector.Oversleep. The effect lasts until the next renewal.
func (l *Lock) Oversleep() {
	from := *l.validFrom.Load()
	from.Wall -= l.grant.Store.TTL
	l.validFrom.Store(&from)
}
