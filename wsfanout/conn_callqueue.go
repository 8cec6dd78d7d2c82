package wsfanout

import (
	"context"
	"slices"
	"sync"
	"time"
)

// A callOrder says which other calls of its connection a call waits for.
type callOrder uint8

const (
	// orderSerial calls run one at a time, in the order of their frames.
	orderSerial callOrder = iota
	// orderConcurrent calls start after the serial calls before them. Up to MaxRequests run at
	// once, and no other call waits for them.
	orderConcurrent
	// orderRefresh calls overtake those that wait. They start after OnConnect and each other, and
	// unless MaxRequests is above 1, after any other running call. No other call starts meanwhile,
	// so the frames after a refresh are handled with the new identity.
	orderRefresh
	// orderConnect is for the call of OnConnect, for which all others wait.
	orderConnect
)

// A call is work that a connection's reader has queued, usually the handling of one frame.
type call struct {
	order   callOrder
	size    int    // its share of callQueue.size while it waits
	ref     uint64 // by which the client can cancel it, or 0
	publish bool   // it runs even if the client has left; see settleTime
	run     func(context.Context)
	cancel  context.CancelFunc // set when it starts
}

// A callQueue decides when the calls of one connection run. The reader only adds to it, and so is
// free to respond to pings. It exists only while it has calls, and Conn.mu guards it.
type callQueue struct {
	waiting   []*call // refreshes first, and otherwise in the order of arrival
	size      int     // the sum of the sizes of the waiting calls
	running   []*call
	runningBy [orderConnect + 1]int // how many calls of each callOrder run
	started   time.Time             // when the latest call started
	changed   chan struct{}         // closed at the next change; nil if nothing waits for one

	replying sync.Mutex // held by a running call while it waits for room in the socket
}

// add queues a call at the end, or a refresh behind the other refreshes.
func (q *callQueue) add(c *call) {
	i := len(q.waiting)
	if c.order == orderRefresh {
		for i > 0 && q.waiting[i-1].order != orderRefresh {
			i--
		}
	}
	q.waiting = slices.Insert(q.waiting, i, c)
	q.size += c.size
}

// next marks a call that may start as running and returns it, or returns nil.
func (q *callQueue) next(maxConcurrent int) *call {
	if q.runningBy[orderConnect]+q.runningBy[orderRefresh] > 0 {
		return nil
	}

	for i, c := range q.waiting {
		overtakes := c.order == orderRefresh && maxConcurrent > 1
		if !overtakes && q.runningBy[orderSerial] > 0 {
			break
		}
		if c.order != orderConcurrent || q.runningBy[orderConcurrent] < maxConcurrent {
			q.removeWaiting(i)
			q.running = append(q.running, c)
			q.started = time.Now()
			q.runningBy[c.order]++
			return c
		}
	}
	return nil
}

func (q *callQueue) removeWaiting(i int) {
	q.size -= q.waiting[i].size
	q.waiting = slices.Delete(q.waiting, i, i+1)
	q.notify()
}

func (q *callQueue) finish(c *call) {
	q.running = slices.DeleteFunc(q.running, func(other *call) bool { return other == c })
	q.runningBy[c.order]--
	q.notify()
}

// cancel ends the context of a running call or removes a waiting one. It reports the latter.
func (q *callQueue) cancel(ref uint64) (removed bool) {
	matches := func(c *call) bool { return c.ref == ref && ref != 0 }
	if i := slices.IndexFunc(q.running, matches); i >= 0 {
		q.running[i].cancel()
	} else if i := slices.IndexFunc(q.waiting, matches); i >= 0 {
		q.removeWaiting(i)
		return true
	}
	return false
}

// settleTime returns how much longer the calls may run after the client has left. Each call gets
// slowStep, so that the last messages of a client that publishes and closes are not canceled. While
// a publish waits, there is no limit.
func (q *callQueue) settleTime() time.Duration {
	if slices.ContainsFunc(q.waiting, func(c *call) bool { return c.publish }) {
		return slowStep
	}
	return slowStep - time.Since(q.started)
}

func (q *callQueue) notify() {
	if q.changed != nil {
		close(q.changed)
		q.changed = nil
	}
}

// nextChange returns a channel that is closed when a call starts, returns or is removed.
func (q *callQueue) nextChange() <-chan struct{} {
	if q.changed == nil {
		q.changed = make(chan struct{})
	}
	return q.changed
}
