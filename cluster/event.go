package cluster

import (
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/nines-go/nines/cluster/internal/membership"
)

// These are the values of Event.Kind.
const (
	EventJoined  = "joined"  // a member joined for the first time
	EventBack    = "back"    // a member that was failed or dead has returned
	EventUpdated = "updated" // a member changed a tag or began to drain
	EventLeft    = "left"    // a member shut down gracefully
	EventDead    = "dead"    // a member appears to have crashed
	EventFailed  = "failed"  // a member is unreachable
)

// maxEvents is how many events a Node remembers.
const maxEvents = 256

// Event is a change of another member.
type Event struct {
	At     time.Time
	Kind   string // one of the Event constants
	Member Member // the member at the time of the event
}

// Events returns the last 256 events, oldest first. Changes in quick succession may be merged into
// one event.
func (n *Node) Events() []Event {
	return n.events.list()
}

// eventLog turns changes of members into log lines and events, and keeps the latest events.
type eventLog struct {
	log      *slog.Logger
	names    logNames
	recorded map[string]recordedState // by member ID; only the worker uses it

	mu     sync.Mutex
	recent []Event
	counts map[string]uint64 // the number of events of each kind since New
}

// logNames names nodes in the log. The default name is that of the host, which may run several, so
// it gets the end of the node's ID, as on the console.
type logNames struct {
	own string // Config.NodeName as the program has set it
}

func (l logNames) ofSelf(name, id string) string {
	if l.own != "" {
		return name
	}
	return l.ofMember(name, id)
}

func (l logNames) ofMember(name, id string) string {
	if l.own != "" && name != l.own {
		return name
	}
	return name + "#" + id[max(len(id)-4, 0):]
}

// recordedState is a member's state and Info revision when the log last recorded it. The state is
// FateAlive for every member in the view, so becoming suspect is not an event.
type recordedState struct {
	state    string
	revision uint64
}

// record logs and stores the event, if any, by which a member differs from its recorded state. e
// and m describe the same member.
func (l *eventLog) record(e membership.Member, m Member) {
	prev := l.recorded[e.ID]
	next := prev
	switch {
	case e.InView:
		next.state = FateAlive
	case e.State == FateLeft || e.State == FateDead || e.State == FateFailed:
		next.state = e.State
	}
	if e.Info != nil {
		next.revision = e.Info.Revision
	}

	isOnlyReported := prev.state == "" && !e.InView && e.Info == nil // only peers have met it
	if next == prev || next.state == "" || isOnlyReported {
		return
	}

	l.recorded[e.ID] = next
	args := []any{"member", l.names.ofMember(m.Name, m.ID), "id", m.ID}
	if m.Addr != "" {
		args = append(args, "addr", m.Addr)
	}

	switch {
	case next.state == prev.state && next.state == FateAlive:
		l.add(EventUpdated, m)
	case next.state == prev.state:
	case next.state == FateAlive && prev.state == "":
		l.log.Info("member joined", args...)
		l.add(EventJoined, m)
	case next.state == FateAlive:
		l.log.Info("member is back", args...)
		l.add(EventBack, m)
	case next.state == FateLeft:
		l.log.Info("member left", args...)
		l.add(EventLeft, m)
	case next.state == FateDead:
		l.log.Warn("member is dead", append(args, "cause", m.Cause)...)
		l.add(EventDead, m)
	default:
		l.log.Warn("member does not respond", args...)
		l.add(EventFailed, m)
	}
}

// anyNewDeparture reports whether one of the members has failed, or has itself announced its leave,
// and has not been recorded in that state yet.
func (l *eventLog) anyNewDeparture(entries []membership.Member) bool {
	return slices.ContainsFunc(entries, func(e membership.Member) bool {
		if e.Info == nil {
			return false
		}
		hasDeparted := e.State == FateFailed || (e.State == FateLeft && e.Info.Left)
		return hasDeparted && l.recorded[e.ID] != recordedState{e.State, e.Info.Revision}
	})
}

// prune forgets the recorded state of the members that the roster has dropped.
func (l *eventLog) prune(r *roster) {
	r.mu.Lock()
	defer r.mu.Unlock()
	maps.DeleteFunc(l.recorded, func(id string, _ recordedState) bool { return r.table.Get(id).ID == "" })
}

// add stores an event, and drops the oldest one if the log is full.
func (l *eventLog) add(kind string, m Member) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.counts == nil {
		l.counts = map[string]uint64{}
	}
	l.counts[kind]++
	if len(l.recent) >= maxEvents {
		l.recent = slices.Delete(l.recent, 0, len(l.recent)-maxEvents+1)
	}
	l.recent = append(l.recent, Event{time.Now(), kind, m})
}

func (l *eventLog) list() []Event {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.recent)
}

func (l *eventLog) countsByKind() map[string]uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	counts := maps.Clone(l.counts)
	if counts == nil {
		counts = map[string]uint64{}
	}
	return counts
}
