package gate

import (
	"slices"
	"time"
)

// Each sentinel is one more client of a paused pooler, and each interval can delay a recovery. A
// group adds at most 24 in two minutes, after the first of each gate. Three routers thus stay below
// PgBouncer's default of 100 clients.
const (
	minInterval = time.Second
	maxInterval = 9 * time.Second
	// pairInterval lets each of two gates add a sentinel within 10 s. Larger groups cannot afford
	// that.
	pairInterval = 5 * time.Second

	checkInterval = 100 * time.Millisecond
)

// isDue reports whether to add a sentinel, given when the gate closed and the last one logged in.
func (g *Gate) isDue(closed, sent time.Time) bool {
	others := g.otherAges()
	age := time.Since(sent)
	if len(others) == 0 {
		// The first ones come quickly, because each uses up one of the pooler's dead connections.
		return age >= min(max(sent.Sub(closed)/3, minInterval), maxInterval)
	}

	interval := maxInterval
	if len(others) == 1 {
		interval = pairInterval
	}

	// The gate whose newest sentinel is the oldest goes next. One that opens no longer counts, so
	// the next follows it at once.
	isNext := age >= slices.Max(others) && slices.Min(others) >= interval
	wasSkipped := age >= interval*time.Duration(len(others)+1)
	return isNext || wasSkipped
}

// otherAges returns how long the newest sentinels of the group's other gates have been waiting.
func (g *Gate) otherAges() (ages []time.Duration) {
	for _, other := range g.Group() {
		if sent := other.lastSent(); other != g && sent != nil {
			ages = append(ages, time.Since(*sent))
		}
	}
	return ages
}

// lastSent returns nil unless a sentinel of the running watch has logged in.
func (g *Gate) lastSent() *time.Time {
	c := g.closure.Load()
	if c == nil {
		return nil
	}

	w := c.watch.Load()
	if w == nil {
		return nil
	}
	return w.sent.Load()
}
