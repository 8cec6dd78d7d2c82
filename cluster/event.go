package cluster

import (
	"maps"
	"slices"
	"sync"
	"time"
)

// The kinds of events.
const (
	EventJoined  = "joined"  // a member joined for the first time
	EventBack    = "back"    // a member that was failed or dead has returned
	EventUpdated = "updated" // a member changed a tag or began to drain
	EventLeft    = "left"    // a member shut down gracefully
	EventDead    = "dead"    // a member appears to have crashed
	EventFailed  = "failed"  // a member is unreachable
)

// keptEvents is how many events a Node remembers.
const keptEvents = 256

// Event is a change of another member.
type Event struct {
	At     time.Time
	Kind   string // joined, back, updated, left, dead or failed
	Member Member // as it was then
}

// events is the latest of them, oldest first.
type events struct {
	mu     sync.Mutex
	all    []Event
	counts map[string]uint64 // by kind, since the beginning
}

func (x *events) add(kind string, m Member) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.counts == nil {
		x.counts = map[string]uint64{}
	}
	x.counts[kind]++
	if len(x.all) >= keptEvents {
		x.all = slices.Delete(x.all, 0, len(x.all)-keptEvents+1)
	}
	x.all = append(x.all, Event{time.Now(), kind, m})
}

func (x *events) counted() map[string]uint64 {
	x.mu.Lock()
	defer x.mu.Unlock()
	counts := maps.Clone(x.counts)
	if counts == nil {
		counts = map[string]uint64{}
	}
	return counts
}

// Events returns the last 256 events, oldest first. Changes in quick succession may be merged into
// one event.
func (n *Node) Events() []Event {
	n.events.mu.Lock()
	defer n.events.mu.Unlock()
	return slices.Clone(n.events.all)
}
