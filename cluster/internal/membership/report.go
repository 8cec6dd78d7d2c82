package membership

import (
	"time"
)

// ReportLeft: a peer, or gossip, knows that the process said goodbye. It is believed by a node that has no sign of life from that process
// itself; also of one that is taken for dead, as who missed the goodbye would, and of one that was never met here: a newcomer knows too.
// It is kept from when it happened, so that word of it does not go round for ever.
func (t *Table) ReportLeft(id string, ago time.Duration, now time.Time) {
	e := t.members[id]
	if ago < 0 || ago > Retention || id == t.self || e != nil && e.Left {
		return
	}
	if e != nil && e.Linked { // The link may be stale. Peers report only once, so bury needs this.
		e.ended = now.Add(-ago)
		return
	}
	if e == nil && len(t.members) >= maxHeard {
		return
	}
	e = t.get(id, now)
	e.Left, e.InGossip = true, false
	e.ended = now.Add(-ago)
	if e.Info == nil {
		e.Seen = e.ended
	}
}

// hearsay reports whether this node never met the process, and knows of its end only.
func (e Member) OnlyReported() bool { return e.Left && e.Info == nil && e.Addr == "" }

// maxHeard bounds the table where it grows from hearsay.
const maxHeard = 8192

// ReportDead: a peer has proof that a process is dead. It is believed by a node that has no sign of life from that process itself.
func (t *Table) ReportDead(id, from string, now time.Time) {
	e := t.members[id]
	if id == t.self || id == from || e != nil && (e.Linked || e.Left) {
		return
	}
	t.MarkDead(id, "a peer has seen its connection reset and its port refuse", now)
}

// Forget gives a process up, and has nothing said about it. That may be one that is alive here: who was away can meet it before it hears that it
// was forgotten, and is told only once.
func (t *Table) Forget(id string, now time.Time) {
	e := t.members[id]
	if e == nil || e.State == "" {
		return
	}
	t.MarkDead(id, "it was forgotten", now)
	e.Forgotten = e.Dead
}

// Replaced reports whether a process that is down has a successor: the same name or address, alive or younger.
func (t *Table) Replaced(e Member) bool {
	for _, o := range t.members {
		if o.ID == e.ID || !o.InView && o.ID < e.ID {
			continue
		}
		if e.Addr != "" && o.Addr == e.Addr {
			return true
		}
		if e.Info != nil && o.Info != nil && o.Info.Name == e.Info.Name && o.ID > e.ID && o.Info.Started > e.Info.Started {
			return true
		}
	}
	return false
}
