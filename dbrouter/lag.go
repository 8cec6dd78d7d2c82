package dbrouter

import (
	"sync"
	"time"

	"github.com/nines-go/nines/dbrouter/internal/position"
	"github.com/nines-go/nines/dbrouter/internal/probe"
)

// WhenLagging is the policy for reads when every available replica exceeds MaxLag.
type WhenLagging int

// The policies.
const (
	// LaggingMaster sends up to MaxExtraReads concurrent reads to the master. To protect the master
	// from overload, further reads go to the replica with the least lag.
	LaggingMaster WhenLagging = iota
	// LaggingLeast sends the reads to the replica with the least lag.
	LaggingLeast
	// LaggingError fails the reads with ErrLagging.
	LaggingError
)

// sample is where the master was at a moment.
type sample struct {
	sent time.Time
	at   position.Position
	due  position.Position // the part of at that a replica could have applied
}

// history remembers where the master has been, to tell how long ago it was where a replica is now. It needs no rights on the server, no clock but
// ours, and does not take an idle master for a lagging replica.
type history struct {
	mu      sync.Mutex
	samples []sample // oldest first
}

const maxSamples = 600

func (h *history) add(rep *probe.Report) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if n := len(h.samples); n > 0 && rep.Sent.Before(h.samples[n-1].sent) {
		return
	}
	if n := len(h.samples); n > 0 && !rep.Written.Covers(h.samples[n-1].at) {
		h.samples = h.samples[:0] // a new master that never had what the old one wrote last
	}
	if len(h.samples) == maxSamples {
		h.samples = append(h.samples[:0], h.samples[maxSamples/3:]...)
	}
	due := rep.Sendable
	if rep.MidRecord && !due.Covers(rep.Written) { // use the last known end of a flushed record
		due = nil
		for _, s := range h.samples {
			if due = due.Merge(s.due); rep.Sendable.Covers(s.at) {
				due = due.Merge(s.at)
			}
		}
	}
	h.samples = append(h.samples, sample{rep.Sent, rep.Written, due})
}

// latest is where the master was when last seen; nil when it never was.
func (h *history) latest() position.Position {
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.samples) == 0 {
		return nil
	}
	return h.samples[len(h.samples)-1].at
}

// age is how long ago the master was first seen beyond at: 0 when it never was. -1 when it cannot be told.
func (h *history) age(at position.Position) time.Duration {
	h.mu.Lock()
	defer h.mu.Unlock()
	if at == nil || len(h.samples) == 0 {
		return -1
	}
	// What is covered comes before what is not.
	low, high := 0, len(h.samples)
	for low < high {
		if mid := (low + high) / 2; at.Covers(h.samples[mid].due) {
			low = mid + 1
		} else {
			high = mid
		}
	}
	if low == len(h.samples) {
		return 0
	}
	return time.Since(h.samples[low].sent)
}

// ago returns a position that covers everything the master had at the moment d ago, or nil.
func (h *history) ago(d time.Duration) position.Position {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, s := range h.samples {
		if time.Since(s.sent) <= d {
			return s.at
		}
	}
	return nil
}
