package connbudget

import (
	"time"
)

const (
	// linger is how long a lane keeps a connection that it has not needed.
	linger = 5 * time.Second
	// maxKept bounds the connections of a lane.
	maxKept = 64
	// minSpareSize is the smallest pool of which a lane keeps more than one connection.
	minSpareSize = 6
)

// A lane holds the connections on which all parts renew their leases and send their heartbeats, so
// that those wait for neither polls nor the application. One connection is usually enough. The lane
// takes more from the pool while statements are slow or blocked. A pool with a limit may have none
// at that moment, so spare ones are kept if it is large enough.
//
// Parts use it through a Share. mu guards all fields but idle.
type lane struct {
	idle     chan *Conn
	shares   int
	urgent   *Share    // see Share.SetUrgent
	slots    int       // its reservations, which is the number of connections that it always keeps
	kept     int       // its connections, idle or in use, but not parked
	opening  int       // the requests to the pool that are in flight
	waiting  int       // the calls of Share.Take that are in flight
	neededAt time.Time // when all connections were last in use, or a statement was slow
	failedAt time.Time // when a request to the pool last failed
}

// maxSlots leaves a connection for the links and the jobs while a locked table blocks all electors.
func (l *lane) maxSlots() int { return min(l.shares, max(2, l.shares-1), maxKept) }

// offer makes c idle, or returns it to the pool if the lane does not need it.
func (c *Conn) offer() {
	if !c.inLane || !c.budget.keep(c, Size(c.pool.DB)) {
		c.close()
	}
}

func (b *budget) keep(c *Conn, size int) bool {
	mu.Lock()
	defer mu.Unlock()
	if c.Reused && time.Since(c.takenAt) > maxQueued {
		b.neededAt = time.Now()
	}

	extra := b.kept - b.slots
	leavesHalf := size == 0 || 2*(b.reserved+extra) <= size
	lingers := time.Since(b.neededAt) < linger && (leavesHalf || b.displacedLocked(c, size))

	// The pool's last connection serves one statement, so that the application gets its turn.
	mayServe := !c.Reused || size == 0 || b.reserved+extra < size
	awaited := b.waiting > len(b.idle) && mayServe

	needed := extra <= 0 || lingers || awaited
	if needed && !c.retired && b.slots > 0 && len(b.idle) < maxKept {
		b.idle <- c
		return true
	}
	b.kept--
	return false
}

// leaveLane records that c is about to be closed.
func (c *Conn) leaveLane() {
	if c.inLane {
		mu.Lock()
		defer mu.Unlock()
		c.budget.kept--
	}
}
