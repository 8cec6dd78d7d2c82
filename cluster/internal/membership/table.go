package membership

import (
	"iter"
	"slices"
	"time"
)

// The fates of a process, as Fate returns them.
const (
	Alive    = "alive"
	Suspect  = "suspect"  // its link is silent for a second: still in Alive
	Draining = "draining" // takes no new work: still in Alive
	Left     = "left"     // said goodbye
	Dead     = "dead"     // its connections were reset and nobody listens, or it was given up for good: never comes back
	Failed   = "failed"   // does not answer: may come back
)

const (
	SuspectAfter = 250 * time.Millisecond        // a link that is down (it says so after a second of silence) for that long makes its process suspect
	joinGrace    = 500 * time.Millisecond        // how long a newcomer waits for its info to arrive before it is shown without
	Retention    = 24*time.Hour + 10*time.Minute // a separation of 24 h heals
	maxGraves    = 65536
)

// table is what this node thinks of every process. It is a pure core: no goroutine, clock or I/O; times come in as arguments. Three sources
// feed it, and none alone decides: gossip (who is here), links (who was heard when, whose process is proven dead) and what each process says
// of itself.
type Table struct {
	self    string
	members map[string]*Member
	graves  map[string]struct{} // IDs that never come back
	settled bool
	resumed time.Time // end of the last pause of this process
	hold    time.Time // until then, nobody is given up: they get time to answer

	timeouts Timeouts
}

// entry is one process.
type Member struct {
	ID, Addr     string
	InGossip     bool // gossip has it as a member
	GossipFailed bool // gossip had it and has given it up
	Left         bool
	Dead         bool
	Forgotten    bool      // dead, and nobody wants to hear of it any more
	Cause        string    // of dead
	ended        time.Time // of left, where that is known by hearsay
	Linked       bool      // its link brings signs of life
	LinkChanged  time.Time // when its link last did
	Info         *Info
	life         uint64        // signs of life so far
	quiet        time.Duration // without one
	agree        []string      // peers that do not hear it either
	Silent       bool          // nobody hears it
	First        time.Time     // known since
	Joined       time.Time     // in gossip since
	Seen         time.Time     // last sign of life of any kind
	State        string
	Since        time.Time // of fate
	InView       bool      // in Alive
	Offset       time.Duration
	Relay        string // ID of the member through which its link goes; empty: directly
}

func New(self *Info, timeouts Timeouts, now time.Time) *Table {
	t := &Table{self: self.ID, members: map[string]*Member{}, graves: map[string]struct{}{}, timeouts: timeouts}
	e := t.get(self.ID, now)
	e.InGossip, e.Joined, e.Info, e.Addr, e.Seen = true, now, self, self.Addr, now
	e.State, e.Since, e.InView = Alive, now, true
	return t
}

func (t *Table) get(id string, now time.Time) *Member {
	e := t.members[id]
	if e == nil {
		e = &Member{ID: id, First: now, Since: now}
		t.members[id] = e
	}
	return e
}

// Buried reports whether id may never be a member again.
func (t *Table) Buried(id string) bool {
	_, ok := t.graves[id]
	return ok
}

// GossipJoin: gossip has the process as a member, for the first time or again.
func (t *Table) GossipJoin(id, addr string, now time.Time) {
	if id == t.self || t.Buried(id) {
		return
	}
	e := t.get(id, now)
	if e.Left {
		return // a late rumour about a process that said goodbye
	}
	if !e.InGossip {
		e.Joined = now
		e.fresh()
	}
	e.InGossip, e.GossipFailed, e.Addr, e.Seen = true, false, addr, now
}

// GossipLeave: gossip has given the process up, or it said goodbye there.
func (t *Table) GossipLeave(id string) {
	e := t.members[id]
	if e == nil || id == t.self {
		return
	}
	e.InGossip, e.GossipFailed = false, true
}

// LinkUp and linkDown are what the link says.
func (t *Table) LinkUp(id string, now time.Time) {
	if t.Buried(id) {
		return
	}
	e := t.get(id, now)
	e.Linked, e.LinkChanged, e.Seen = true, now, now
	e.fresh()
}

func (t *Table) LinkDown(id string, now time.Time) {
	if e := t.members[id]; e != nil && e.Linked {
		e.Linked, e.Relay, e.LinkChanged, e.Seen = false, "", now, now
	}
}

// MarkDead: the process is proven dead, or was given up for good.
func (t *Table) MarkDead(id, cause string, now time.Time) {
	if id == t.self || t.Buried(id) {
		return
	}
	e := t.get(id, now)
	if e.Left {
		return
	}
	e.Dead, e.Cause, e.Linked, e.InGossip = true, cause, false, false
	e.Left = !e.ended.IsZero() // a peer has reported its graceful leave
	if len(t.graves) < maxGraves {
		t.graves[id] = struct{}{}
	}
}

// SetInfo: the process told about itself.
func (t *Table) SetInfo(in *Info, now time.Time) {
	if in.ID == t.self || t.Buried(in.ID) {
		return
	}
	e := t.get(in.ID, now)
	if e.Info != nil && in.Revision < e.Info.Revision {
		return
	}
	e.Info, e.Seen = in, now
	if in.Left {
		e.Left = true
	}
}

// Met reports whether a process was a member: this node has heard it, or a peer that is here has lost it.
func (t *Table) Met(id string) bool {
	if e := t.members[id]; e != nil && e.Info != nil {
		return true
	}
	for _, e := range t.members {
		if e.InView && e.Info != nil && slices.Contains(e.Info.Lost, id) {
			return true
		}
	}
	return false
}

// Resume: this process was paused until now. What it did not hear meanwhile is no evidence.
func (t *Table) Resume(now time.Time, grace time.Duration) {
	t.resumed, t.hold = now, now.Add(grace)
	for _, e := range t.members {
		e.quiet, e.agree = 0, nil
	}
}

// judge is the fate of a process from all that is known.
func (t *Table) judge(e *Member, now time.Time) string {
	switch {
	case e.ID == t.self:
		if e.Info.Draining {
			return Draining
		}
		return Alive
	case e.Left:
		return Left
	case e.Dead:
		return Dead
	case e.Silent && e.InView && now.Before(t.hold):
		return Suspect
	case e.Silent:
		return Failed
	case e.GossipFailed && !e.Linked && e.InView && (now.Before(t.hold) || t.lately(e)):
		return Suspect
	case e.GossipFailed && !e.Linked: // gossip alone does not give up a process that talks to us
		return Failed
	case e.Info != nil && e.Info.Draining:
		return Draining
	case e.Linked && !e.InGossip:
		return Alive // gossip has not heard of it yet
	case !e.InGossip:
		return ""
	case e.Linked:
		return Alive
	}
	quiet := e.Joined.Add(joinGrace)
	for _, at := range []time.Time{e.LinkChanged, t.resumed} {
		if at.After(quiet) {
			quiet = at
		}
	}
	if now.Sub(quiet) >= SuspectAfter {
		return Suspect
	}
	return Alive
}

// succeed buries processes without a link whose address a younger one has now: a port has one owner.
func (t *Table) succeed(now time.Time) {
	var owners map[string]string
	for id, e := range t.members {
		if e.Linked && e.Addr != "" && id != t.self {
			if owners == nil {
				owners = make(map[string]string, len(t.members))
			}
			owners[e.Addr] = max(owners[e.Addr], id)
		}
	}
	for id, e := range t.members {
		if !e.Linked && !e.Dead && !e.Left && owners[e.Addr] > id && id != t.self {
			t.MarkDead(id, "its address belongs to another process now", now)
		}
	}
}

// show reports whether the process belongs in Alive.
func (t *Table) show(e *Member, now time.Time) bool {
	switch e.State {
	case Alive, Suspect, Draining:
	default:
		return false
	}
	if e.InView || e.ID == t.self {
		return true
	}
	// A newcomer is shown when it has told about itself, so that its tags are there when it is.
	return (e.InGossip || e.GossipFailed) && (e.Info != nil || now.Sub(e.Joined) >= joinGrace)
}

// Refresh judges everybody again and returns those whose fate or presence in Alive changed.
func (t *Table) Refresh(now time.Time) (changed []string) {
	t.succeed(now)
	for id, e := range t.members {
		fate := t.judge(e, now)
		was, shown := e.State, e.InView
		if fate != was {
			e.State, e.Since = fate, now
			if fate == Left && !e.ended.IsZero() {
				e.Since = e.ended
			}
		}
		e.InView = t.show(e, now)
		if fate != was || e.InView != shown {
			changed = append(changed, id)
		}
		if !e.InView && id != t.self && !e.InGossip && !e.Linked && now.Sub(e.Since) > Retention && now.Sub(e.Seen) > Retention {
			delete(t.members, id)
		}
	}
	slices.Sort(changed)
	return changed
}

// Alive is the view, ascending; nil until it has settled.
func (t *Table) Alive() []string {
	if !t.settled {
		return nil
	}
	ids := make([]string, 0, len(t.members))
	for id, e := range t.members {
		if e.InView {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return ids
}

// Highest is the highest ID of the processes that are, or lately were, here.
func (t *Table) Highest() string {
	top := t.self
	for id := range t.members {
		top = max(top, id)
	}
	return top
}

// Lost is the addresses to try again: of members that gossip gave up and that may come back, and of processes that came by link and that
// gossip has not heard of.
func (t *Table) Lost() (addrs []string) {
	for _, e := range t.members {
		switch {
		case e.InGossip && !e.Silent || e.Left || e.Dead || e.ID == t.self:
		case (e.GossipFailed || e.Silent) && e.Addr != "":
			addrs = append(addrs, e.Addr)
		case e.Linked && e.Info != nil && e.Info.Addr != "":
			addrs = append(addrs, e.Info.Addr)
		}
	}
	slices.Sort(addrs)
	return slices.Compact(addrs)
}

// Get returns a copy of a member, or the zero Member if the ID is unknown.
func (t *Table) Get(id string) Member {
	if e := t.members[id]; e != nil {
		return *e
	}
	return Member{}
}

// Self returns a copy of the local member.
func (t *Table) Self() Member { return t.Get(t.self) }

// All yields the ID and a copy of every member, in no particular order.
func (t *Table) All() iter.Seq2[string, Member] {
	return func(yield func(string, Member) bool) {
		for id, e := range t.members {
			if !yield(id, *e) {
				return
			}
		}
	}
}

// Len returns the number of members, including those that have ended.
func (t *Table) Len() int { return len(t.members) }

// SetSelf replaces the Info of the local member.
func (t *Table) SetSelf(in *Info) { t.members[t.self].Info = in }

// Settle ends the start-up phase, during which Alive returns nil.
func (t *Table) Settle() { t.settled = true }

// Settled reports whether Settle has been called.
func (t *Table) Settled() bool { return t.settled }

// InGrace reports whether the grace period of the last Resume is still running.
func (t *Table) InGrace(now time.Time) bool { return now.Before(t.hold) }

// SetPath records the relay of a member's link and, if it was measured, its clock offset.
func (t *Table) SetPath(id, relay string, offset time.Duration, measured bool) {
	if e := t.members[id]; e != nil {
		e.Relay = relay
		if measured {
			e.Offset = offset
		}
	}
}
