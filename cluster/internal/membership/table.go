package membership

import (
	"cmp"
	"iter"
	"slices"
	"time"
)

const (
	// SuspectAfter is how long a link is down before its member is suspect.
	SuspectAfter = 250 * time.Millisecond
	// Retention is how long a member is kept after its last sign of life.
	Retention = 24*time.Hour + 10*time.Minute

	joinGrace = 500 * time.Millisecond // how long the view waits for the Info of a joining member
)

// Config configures a Table.
type Config struct {
	Timeouts
	ForgetAfter time.Duration // how long a member is down before it is forgotten
	RequireLink bool          // gossip alone does not make a process a member
	// Stretched is for tests. It suspends the timeouts of a member that is joining or linked.
	Stretched bool
}

// Table holds one node's view of the cluster. It is not safe for concurrent use.
type Table struct {
	cfg          Config
	self         string
	members      map[string]*Member
	view         []string      // the members with InView, sorted
	changed      []string      // since the last Refresh
	returns      uint64        // see Returns
	crashes      uint64        // see Crashes
	settled      bool          // see Settle
	resumed      time.Time     // the end of this process's last pause
	graceEnd     time.Time     // no member is failed before this time
	watchAllLeft time.Duration // how much longer all members are watched
	ownDelay     time.Duration // see SetOwnDelay
}

// New returns a table that holds only the local member.
func New(self *Info, cfg Config, now time.Time) *Table {
	t := &Table{cfg: cfg, self: self.ID, members: map[string]*Member{}, view: []string{self.ID}}
	e := t.getOrAdd(self.ID, now)
	e.InGossip = true
	e.Joined = now
	e.Info = self
	e.Addr = self.Addr
	e.Seen = now
	e.State = Alive
	e.InView = true
	return t
}

// GossipJoin records that gossip lists a process. Gossip lags, so this refutes no verdict.
func (t *Table) GossipJoin(id, addr string, now time.Time) {
	e := t.getOrAdd(id, now)
	if id == t.self || e.Left {
		return
	}

	if !e.InGossip {
		e.Joined = now
		t.changed = append(t.changed, id)
	}
	if e.GossipFailed {
		t.setForgotten(e, false)
	}

	e.InGossip = true
	e.GossipFailed = false
	e.Addr = cmp.Or(e.Addr, addr)
	e.Seen = now
}

// GossipLeave records that gossip no longer lists a process.
func (t *Table) GossipLeave(id string) {
	if e := t.members[id]; e != nil && id != t.self {
		e.InGossip = false
		e.GossipFailed = true
	}
}

// Handshake records that a process has authenticated itself on a new link.
func (t *Table) Handshake(id string, now time.Time) {
	t.getOrAdd(id, now).authenticated = true
	t.Refute(id, now)
}

// LinkUp records that the link to a process works. It brings back a failed or dead member.
func (t *Table) LinkUp(id string, now time.Time) {
	e := t.getOrAdd(id, now)
	e.authenticated = true
	e.Linked = true
	e.LinkChanged = now
	e.Seen = now
	e.active = now

	// After a gap this long, the process may skip this node until its own end of the link is up.
	wasStalled := e.InView && (e.Returning || e.State == Suspect || e.unresponsive >= t.cfg.Query)
	wasMissing := wasStalled || e.Down()
	e.restore()
	e.Returning = wasMissing
}

// LinkDown records that the link to a process has ended or stalled.
func (t *Table) LinkDown(id string, now time.Time) {
	if e := t.members[id]; e != nil && e.Linked {
		e.Linked = false
		e.Relay = ""
		e.LinkChanged = now
		e.Seen = now
	}
}

// SetInfo records the Info that a peer has sent on its link, unless a newer one is known.
func (t *Table) SetInfo(in *Info, now time.Time) {
	e := t.getOrAdd(in.ID, now)
	if in.ID == t.self || (e.Info != nil && in.Revision < e.Info.Revision) {
		return
	}

	if e.Info == nil {
		// The member's timeouts shrink with its first Info, before the next tick counts this traffic.
		e.silence = 0
		e.agreeing = nil
	}

	e.Info = in
	e.Seen = now
	e.Addr = cmp.Or(in.Addr, e.Addr)
	e.Left = e.Left || in.Left
	e.Excluded = false // the handshake has informed it
}

// Resume records that this process was paused until now. Silence during the pause is discarded,
// and no member is failed during the grace period.
func (t *Table) Resume(now time.Time, grace time.Duration) {
	t.resumed = now
	t.graceEnd = now.Add(grace)
	for _, e := range t.members {
		e.silence = 0
		e.unresponsive = 0
		e.agreeing = nil
		if e.deathCheck == verifying {
			e.deathCheck = unchecked
		}
	}
}

// Refresh updates the state of every member. It returns the IDs of those that have changed or
// expired, sorted.
func (t *Table) Refresh(now time.Time) (changed []string) {
	for id, e := range t.members {
		if id != t.self && !e.Left {
			t.applyTimeouts(e, now)
		}

		was := e.State
		inView := e.InView
		e.State = t.state(e, now)
		if e.State != was {
			e.Since = now
			if e.Left && !e.leftAt.IsZero() {
				e.Since = e.leftAt
			}
			if Present(e.State) && (was == Dead || was == Failed) {
				t.returns++
			}
			if was != "" && (e.State == Dead || e.State == Failed) {
				t.crashes++
			}
		}

		stayedPresent := Present(was) && Present(e.State)
		e.Excluded = e.Excluded || (t.settled && !stayedPresent)

		// A joining member waits for its Info, so that its tags are known when it enters the view.
		waited := !t.cfg.RequireLink && !t.exempt(e) && e.activity.Datagrams > 0 &&
			now.Sub(e.First) >= joinGrace
		e.InView = Present(e.State) && (inView || e.Info != nil || waited)

		expired := !inView && !e.InView && now.Sub(e.Since) > Retention && now.Sub(e.Seen) > Retention
		if expired {
			delete(t.members, id)
		}
		if e.State != was || e.InView != inView || expired {
			t.changed = append(t.changed, id)
		}
	}

	if len(t.changed) == 0 {
		return nil
	}

	t.view = t.view[:0]
	for id, e := range t.members {
		if e.InView {
			t.view = append(t.view, id)
		}
	}
	slices.Sort(t.view)

	changed = t.changed
	t.changed = nil
	slices.Sort(changed)
	return slices.Compact(changed)
}

// applyTimeouts marks a member as dead if another process has its address, as failed if it has been
// silent for too long, or as forgotten if it has been down for too long.
func (t *Table) applyTimeouts(e *Member, now time.Time) {
	if !e.Linked && !e.Dead && now.Sub(e.renewed) >= RenewalValidity && t.Superseded(e.ID) {
		t.MarkDead(e.ID, "its address belongs to another process now", now)
	}

	switch {
	case e.Down():
		if !Present(e.State) && min(now.Sub(e.Since), now.Sub(e.Seen)) >= t.cfg.ForgetAfter {
			if !e.Dead && !e.Forgotten {
				t.crashes++ // it may have run for some time after it failed
			}
			t.setForgotten(e, true)
		}
	case !e.Left && !t.InGrace(now):
		e.Cause = t.failureCause(e)
		e.Failed = e.Cause != ""
	}
}

// state derives a member's state from its evidence. The order of the cases is their precedence.
func (t *Table) state(e *Member, now time.Time) string {
	draining := e.Info != nil && e.Info.Draining
	switch {
	case e.ID == t.self && !draining:
		return Alive
	case e.Left:
		return Left
	case e.Dead:
		return Dead
	case t.cfg.RequireLink && !e.authenticated && e.ID != t.self:
		return ""
	case e.Failed:
		return Failed
	case draining:
		return Draining
	case e.Linked, t.exempt(e):
		return Alive
	case min(now.Sub(e.First)-joinGrace, now.Sub(e.LinkChanged), now.Sub(t.resumed)) >= SuspectAfter:
		return Suspect
	}
	return Alive
}

// exempt reports whether Config.Stretched suspends the timeouts of a member.
func (t *Table) exempt(e *Member) bool {
	isJoining := e.LinkChanged.IsZero() && !e.GossipFailed && !e.Down()
	return t.cfg.Stretched && (e.Linked || isJoining)
}

// Alive returns a sorted copy of the view, or nil before Settle.
func (t *Table) Alive() []string {
	if !t.settled {
		return nil
	}
	return slices.Clone(t.view)
}

// Returns counts how often a failed or dead member has come back.
func (t *Table) Returns() uint64 { return t.returns }

// Crashes counts how often a member may have ended without leaving: it has failed or died, or was
// forgotten while it was failed.
func (t *Table) Crashes() uint64 { return t.crashes }

// Lost returns the addresses of the members that have failed or are missing from gossip.
func (t *Table) Lost() (addrs []string) {
	for _, e := range t.members {
		hasEnded := e.Left || e.Dead
		if !hasEnded && e.Addr != "" && (e.Failed || !e.InGossip) {
			addrs = append(addrs, e.Addr)
		}
	}
	slices.Sort(addrs)
	return slices.Compact(addrs)
}

// getOrAdd returns the member with that ID, and adds it if it is unknown.
func (t *Table) getOrAdd(id string, now time.Time) *Member {
	e := t.members[id]
	if e == nil {
		e = &Member{ID: id, First: now, Since: now}
		t.members[id] = e
	}
	return e
}

// WasMember reports whether a process has been a member, for this node or for a peer in the view.
func (t *Table) WasMember(id string) bool {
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
func (t *Table) InGrace(now time.Time) bool { return now.Before(t.graceEnd) }

// SetDatabase records whether the link to a member goes through the database.
func (t *Table) SetDatabase(id string, database bool) {
	if e := t.members[id]; e != nil {
		e.Database = database
	}
}

// SetPath records the relay of a member's link and, if it was measured, its clock offset.
func (t *Table) SetPath(id, relay string, offset time.Duration, measured bool) {
	if e := t.members[id]; e != nil {
		e.Relay = relay
		if measured {
			e.Offset = offset
		}
	}
}
