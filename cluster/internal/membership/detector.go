package membership

import (
	"slices"
	"time"
)

// Tick is the interval at which the owner calls Observe.
const Tick = 100 * time.Millisecond

const (
	maxTick          = 3 * Tick // the most that a late tick counts for: the delay is this node's own
	downPingInterval = time.Second
)

// Timeouts are the steps of failure detection.
type Timeouts struct {
	Ping  time.Duration // of silence before a member is pinged
	Ask   time.Duration // of silence before the peers are asked about it
	Agree time.Duration // of silence at a peer for that peer to agree
	Fail  time.Duration // of silence before it is failed, if all peers agree
	Link  time.Duration // without a working link before it is failed in any case
}

// Activity describes the traffic from a member. Only increases of the counters matter.
type Activity struct {
	Datagrams, Reads uint64
	Responses        uint64 // on its link
	Overdue          bool   // its link is waiting for a response
}

// Observe advances failure detection by one tick. It returns the members to ping and, for each
// peer, the members to ask it about.
//
// To keep idle traffic independent of the cluster size, a node normally watches only its two
// neighbors in ID order. Every partition separates some neighbors. The node that notices asks its
// peers, and all of them then watch every member for a while.
func (t *Table) Observe(now time.Time, elapsed time.Duration, activity func(id string) Activity) (ping []string, ask map[string][]string) {
	elapsed = min(elapsed, maxTick)
	t.alert = max(0, t.alert-elapsed)
	before, after := t.neighbors()
	var suspects []*Member
	for id, e := range t.members {
		if id == t.self || e.Left || e.Dead && e.Forgotten {
			continue
		}
		quiet, stalled := e.quiet, e.stalled
		e.Watched = t.alert > 0 || id == before || id == after || !e.InView || !e.Linked
		e.observe(now, elapsed, activity(id))
		if e.Down() {
			if e.stalled/downPingInterval != stalled/downPingInterval {
				ping = append(ping, id)
			}
			continue
		}
		if e.quiet >= t.cfg.Ping || !e.InView && quiet == 0 {
			ping = append(ping, id)
		}
		if e.quiet >= t.cfg.Ask || e.InView && stalled < t.cfg.Ask && e.stalled >= t.cfg.Ask {
			suspects = append(suspects, e)
		}
	}
	if len(suspects) == 0 {
		return ping, nil
	}
	t.watchAll(nil)
	ask = map[string][]string{}
	for _, e := range suspects {
		for _, peer := range t.Witnesses(e.ID) {
			ask[peer] = append(ask[peer], e.ID)
		}
	}
	return ping, ask
}

func (e *Member) observe(now time.Time, elapsed time.Duration, a Activity) {
	was := e.activity
	e.activity = a
	e.quiet += elapsed
	e.stalled += elapsed
	idle := !e.Watched && !a.Overdue
	if idle || a.Datagrams > was.Datagrams || a.Reads > was.Reads {
		e.quiet, e.agree, e.active = 0, nil, now
	}
	if idle || e.Linked && a.Responses > was.Responses {
		e.restore()
	}
}

// neighbors returns the members before and after this node on the ring of the view.
func (t *Table) neighbors() (before, after string) {
	n := len(t.view)
	i, _ := slices.BinarySearch(t.view, t.self)
	return t.view[(i+n-1)%n], t.view[(i+1)%n]
}

// watchAll watches every member for a while. Members that were not watched are assumed to have
// been silent already, so that all nodes detect a failure at about the same time.
func (t *Table) watchAll(suspects []string) {
	t.alert = 2 * t.cfg.Fail
	for id, e := range t.members {
		if e.Watched || !e.InView || id == t.self {
			continue
		}
		assumed := t.cfg.Ask * 2 / 3
		if slices.Contains(suspects, id) {
			assumed = t.cfg.Ask
		}
		e.Watched, e.quiet, e.stalled = true, max(e.quiet, assumed), max(e.stalled, assumed)
	}
}

// Witnesses returns the peers that can be asked about a member.
func (t *Table) Witnesses(about string) (ids []string) {
	for _, id := range t.view {
		if o := t.members[id]; id != t.self && id != about && o.Linked && o.quiet < t.cfg.Ask {
			ids = append(ids, id)
		}
	}
	return ids
}

// failure returns the reason to mark a member as failed, or "" if there is none.
func (t *Table) failure(e *Member) string {
	if e.quiet >= t.cfg.Fail {
		disagrees := func(id string) bool { return !slices.Contains(e.agree, id) }
		if e.GossipFailed && !e.Linked || !slices.ContainsFunc(t.Witnesses(e.ID), disagrees) {
			return "it does not respond"
		}
	}
	if !e.Linked && e.stalled >= t.cfg.Link {
		return "no TCP connection to it carries data"
	}
	return ""
}

// Silence handles a peer's query. It returns for how many milliseconds each of the members has been
// silent, and starts watching all members.
func (t *Table) Silence(ids []string) map[string]int {
	t.watchAll(ids)
	quiet := make(map[string]int, len(ids))
	for _, id := range ids {
		switch e := t.members[id]; {
		case id == t.self:
		case e == nil || !e.InView:
			quiet[id] = int(t.cfg.Fail.Milliseconds())
		default:
			quiet[id] = int(e.quiet.Milliseconds())
		}
	}
	return quiet
}

// TestLinks returns those of the members whose links are up and were not tested recently, and
// records that the owner tests them now.
func (t *Table) TestLinks(ids []string, now time.Time) (due []string) {
	for _, id := range ids {
		if e := t.members[id]; e != nil && e.Linked && now.Sub(e.tested) >= t.cfg.Fail {
			e.tested, due = now, append(due, id)
		}
	}
	return due
}

// ReportSilence records the result of Silence on a peer.
func (t *Table) ReportSilence(by string, quiet map[string]int) {
	for id, ms := range quiet {
		if e := t.members[id]; e != nil && id != by {
			e.agree = slices.DeleteFunc(e.agree, func(peer string) bool { return peer == by })
			if time.Duration(ms)*time.Millisecond >= t.cfg.Agree {
				e.agree = append(e.agree, by)
			}
		}
	}
}
