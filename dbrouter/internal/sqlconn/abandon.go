package sqlconn

import (
	"sync/atomic"
	"time"
)

// These are the times that lib/pq gets to deliver its cancel request. A pooler drops the request of
// a client that has gone, and a write of the program could then commit.
const (
	probeCancelTimeout = 500 * time.Millisecond
	callCancelTimeout  = 5 * time.Second
)

// drainTimeout lets the calls that were in a pooler's queue get their responses when it resumes.
const drainTimeout = time.Second

// A cohort consists of the connections that were opened between two calls of SeverAll.
type cohort struct {
	severOne chan struct{} // holds the request of SeverOne until a connection is abandoned
	severAll chan struct{} // closed by SeverAll
}

func newCohort() *cohort {
	return &cohort{severOne: make(chan struct{}, 1), severAll: make(chan struct{})}
}

// SeverAll closes each connection to a pooler that is open now, if a blocking driver is or gets
// stuck on it. The pooler would keep a dead server connection for it, in place of a working one.
// Call it when the pooler responds again. Until then, the calls may only be queued, and each client
// that leaves the queue costs the pooler a login.
func (c *Connector) SeverAll() { close(c.cohort.Swap(newCohort()).severAll) }

// SeverOne is like SeverAll for the first connection that got stuck. It gives a silent pooler room
// for a connection to a new server.
func (c *Connector) SeverOne() {
	select {
	case c.cohort.Load().severOne <- struct{}{}:
	default:
	}
}

// abandon hands the driver's connection to a goroutine, which closes it.
func (c *Conn) abandon(finished <-chan struct{}) {
	if c.abandoned.Swap(true) {
		return
	}

	count := c.stuck
	if c.dead() || c.pool.CloseAbandoned {
		count = new(atomic.Int64) // It must not keep the pool from dialing.
	}
	count.Add(1)

	c.pool.blocked.Go(func() {
		select {
		case <-finished:
		case <-c.severTimer(finished):
		}
		_ = c.base.Close()
		<-finished
		count.Add(-1)
	})
}

// severTimer waits until it is known when to close the connection under the driver's call. It
// returns nil if the call is to finish first.
func (c *Conn) severTimer(finished <-chan struct{}) <-chan time.Time {
	if c.pool.CloseAbandoned {
		return time.After(probeCancelTimeout)
	}
	if !c.pool.Pooler || !c.pool.Blocks {
		return nil
	}

	canceledBy := time.Now().Add(callCancelTimeout)
	select {
	case <-finished:
		return nil
	case <-c.cohort.severOne:
	case <-c.cohort.severAll:
	}
	return time.After(max(time.Until(canceledBy), drainTimeout))
}
