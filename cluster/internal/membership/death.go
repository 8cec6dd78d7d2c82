package membership

import (
	"slices"
	"strings"
	"time"
)

// RenewalValidity is the longest time for which a renewed discovery row proves life.
const RenewalValidity = 75 * time.Second

// deathCheck is the progress of verifying a suspected death.
type deathCheck int

const (
	unchecked deathCheck = iota // no verification is in progress
	verifying                   // the owner is probing the member
	refuted                     // the member has shown that it runs
)

// BeginDeathCheck records evidence that a member has died, such as refused dials. If it returns
// true, the owner must probe the member, pass any response to Refute, and then call
// ConcludeDeathCheck.
func (t *Table) BeginDeathCheck(id string, now time.Time) bool {
	e := t.members[id]
	if e == nil || id == t.self || e.Left || e.Dead {
		return false
	}
	if e.Linked || e.Excused || e.deathCheck == verifying {
		return false
	}

	// A member that has recently proved to be running is not checked again.
	recentlyRefuted := e.deathCheck == refuted && e.silence < t.cfg.Fail+downPingInterval
	if recentlyRefuted || now.Sub(e.renewed) < RenewalValidity {
		return false
	}

	e.deathCheck = verifying
	return true
}

// ConcludeDeathCheck marks a member as dead unless its death was refuted since BeginDeathCheck, and
// reports whether it did.
func (t *Table) ConcludeDeathCheck(id, cause string, now time.Time) bool {
	if t.Get(id).deathCheck != verifying {
		return false
	}
	t.MarkDead(id, cause, now)
	return true
}

// Refute records proof that a process without a link is running. A dead member becomes failed,
// because only a working link brings it back into the view.
func (t *Table) Refute(id string, now time.Time) {
	e := t.members[id]
	if e == nil || id == t.self || e.Linked || e.Left {
		return
	}

	if e.Dead {
		e.Dead = false
		e.Failed = true
		e.Cause = "it is running but has no connection to this node"
	}
	if e.deathCheck == verifying || e.Failed {
		e.deathCheck = refuted
	}

	t.setForgotten(e, false)
	e.Seen = now
	e.silence = 0
}

// Renewed records that the discovery row of a member advanced after the given time.
func (t *Table) Renewed(id string, after, now time.Time) {
	if e := t.members[id]; e != nil && e.Down() && !after.Before(e.Since) {
		t.Refute(id, now)
		e.renewed = now
	}
}

// MarkDead marks a member as dead without verification.
func (t *Table) MarkDead(id, cause string, now time.Time) {
	if id == t.self || (t.members[id] == nil && len(t.members) >= maxReported) {
		return
	}
	if e := t.getOrAdd(id, now); !e.Left && !e.Dead {
		e.Dead = true
		e.Cause = cause
		e.deathCheck = unchecked
		e.Left = !e.leftAt.IsZero() // a peer has reported its leave; see ReportLeft
	}
}

// Forget marks a member as dead and forgotten on behalf of an operator, unless it is reachable.
func (t *Table) Forget(id string, now time.Time) {
	if e := t.members[id]; e != nil && e.State != "" && (e.Down() || !e.Linked) {
		t.MarkDead(id, "it was forgotten", now)
		t.setForgotten(e, e.Dead)
		e.Removed = e.Dead
	}
}

// setForgotten sets e.Forgotten. A change does not alter the state, so it is noted for Refresh
// here.
func (t *Table) setForgotten(e *Member, forgotten bool) {
	if e.Forgotten != forgotten {
		e.Forgotten = forgotten
		e.Removed = false
		t.changed = append(t.changed, e.ID)
	}
}

// Superseded reports whether the address of a member belongs to a younger process in the view.
func (t *Table) Superseded(id string) bool {
	e := t.members[id]
	return e != nil && e.Addr != "" && slices.ContainsFunc(t.view, func(other string) bool {
		o := t.members[other]
		return (o.Linked || other == t.self) && o.Addr == e.Addr && other > id
	})
}

// Replaced returns the members that are down and have a successor: another process at the same
// address, or one of the same name that appeared after the member stopped. A name is only a label,
// so each process replaces at most one member by name.
func (t *Table) Replaced() map[string]bool {
	var all []*Member
	for _, e := range t.members {
		if e.State != "" && !e.OnlyReported() {
			all = append(all, e)
		}
	}
	slices.SortFunc(all, func(a, b *Member) int { return strings.Compare(a.ID, b.ID) })

	replaced := map[string]bool{}
	used := map[string]bool{} // the processes that have replaced a member
	match := func(succeeds func(e, o *Member) bool) {
		for _, e := range all {
			if !e.Down() || e.Forgotten || replaced[e.ID] {
				continue
			}
			if i := slices.IndexFunc(all, func(o *Member) bool { return succeeds(e, o) }); i >= 0 {
				replaced[e.ID] = true
				used[all[i].ID] = true
			}
		}
	}

	match(func(e, o *Member) bool { return e.Addr != "" && o.Addr == e.Addr && (o.InView || o.ID > e.ID) })
	match(func(e, o *Member) bool {
		// A successor has the lower ID if the member's clock was far ahead.
		younger := o.ID > e.ID || (o.InView && e.authenticated && o.First.After(e.active))
		sameName := e.Info != nil && o.Info != nil && o.Info.Name == e.Info.Name
		appearedAfter := !o.First.Before(e.active.Add(-t.cfg.Fail))
		return !used[o.ID] && o.ID != t.self && younger && sameName && appearedAfter
	})
	return replaced
}
