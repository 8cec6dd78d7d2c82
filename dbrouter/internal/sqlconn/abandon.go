package sqlconn

import (
	"sync"
	"sync/atomic"
	"time"
)

// cancelTimeout is the time that lib/pq gets to deliver its cancel request. A pooler drops the
// request of a client that has gone.
const cancelTimeout = 500 * time.Millisecond

// A cohort consists of the connections that were opened between two calls of ForgetAbandoned.
type cohort struct {
	abandoned atomic.Int64
	severed   chan struct{} // closed by sever
	sever     func()
}

func newCohort() *cohort {
	severed := make(chan struct{})
	return &cohort{severed: severed, sever: sync.OnceFunc(func() { close(severed) })}
}

// Abandoned returns the number of connections that are stuck in calls whose callers have returned.
func (c *Connector) Abandoned() int { return int(c.cohort.Load().abandoned.Load()) }

// ForgetAbandoned stops counting the connections that are open now towards MaxAbandoned, even if
// they get stuck later. Dead connections must not keep the pool from a server that responds again.
// It implies SeverAbandoned for them.
func (c *Connector) ForgetAbandoned() { c.cohort.Swap(newCohort()).sever() }

// SeverAbandoned closes the connections to a pooler that a blocking driver is stuck on, now or
// before the next ForgetAbandoned. The pooler would otherwise keep a dead server connection for
// each, in place of a working one. They still count towards MaxAbandoned, because a paused pooler
// keeps counting them too, so ForgetAbandoned must follow when the server responds.
func (c *Connector) SeverAbandoned() { c.cohort.Load().sever() }

// abandon hands the driver's connection to a goroutine, which closes it.
func (c *Conn) abandon(finished <-chan struct{}) {
	if c.abandoned.Swap(true) {
		return
	}

	group := c.cohort
	if c.dead() || c.pool.CloseAbandoned {
		group = newCohort() // It must not keep the pool from dialing.
		group.sever()
	}
	group.abandoned.Add(1)

	c.pool.blocked.Go(func() {
		returned := c.awaitAbandoned(finished, group)
		_ = c.base.Close()
		if returned {
			group.abandoned.Add(-1)
		}
	})
}

// awaitAbandoned waits until the connection may be closed, and reports whether its call has returned.
func (c *Conn) awaitAbandoned(finished <-chan struct{}, group *cohort) (returned bool) {
	var severed <-chan struct{}
	stuckAtPooler := c.pool.Pooler && c.pool.Blocks
	if stuckAtPooler || c.pool.CloseAbandoned {
		severed = group.severed
	}

	select {
	case <-finished:
		return true
	case <-severed:
	}

	select {
	case <-finished:
		return true
	case <-time.After(cancelTimeout):
		return false
	}
}
