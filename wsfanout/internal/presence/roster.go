package presence

import (
	"maps"
	"slices"
	"time"

	"github.com/nines-go/nines/wsfanout/internal/cursor"
)

// A roster holds the users of a topic on all nodes. The topic's leader keeps it.
type roster struct {
	topic    string
	term     cursor.Term
	since    time.Time      // start of term
	complete bool           // every node has had time to report in this term
	stale    set            // nodes that have reported only in an earlier term
	nodes    map[string]set // the users of each node
	count    map[string]int // on how many nodes each user is

	announce    bool
	missing     map[string]time.Time // users of a lost node, who may be reconnecting
	join, leave set                  // not announced yet
	needAll     set                  // nodes that need the complete list
	changed     bool
	announcedAt time.Time
}

// renew begins a term. Another node may have led in between, so all nodes must report again.
func (t *Tracker) renew(now time.Time, r *roster, term cursor.Term) {
	if r.term != term {
		r.term = term
		r.since = now
		r.complete = false
		r.stale = setOf(slices.Collect(maps.Keys(r.nodes)))
		t.touch(r)
	}
}

// touch makes Tick announce the changes of a roster.
func (t *Tracker) touch(r *roster) {
	if r.announce {
		if t.pending == nil {
			t.pending = map[string]*roster{}
		}
		t.pending[r.topic] = r
	}
}

// applyReport applies a node's report to the topic's roster, which it creates if necessary.
func (t *Tracker) applyReport(now time.Time, from string, u *Users) {
	r := t.rosters[u.Topic]
	if r == nil {
		if u.End {
			return
		}
		r = &roster{
			topic:    u.Topic,
			announce: u.Announce,
			nodes:    map[string]set{},
			count:    map[string]int{},
			missing:  map[string]time.Time{},
			join:     set{},
			leave:    set{},
			needAll:  set{},
		}
		t.rosters[u.Topic] = r
		t.samples.add(u.Topic)
	}

	t.touch(r)
	t.renew(now, r, t.leader(u.Topic))
	if r.nodes[from] == nil {
		r.nodes[from] = set{}
		r.needAll[from] = true
	}

	if u.All {
		keep := setOf(u.Join)
		for user := range r.nodes[from] {
			if !keep[user] {
				r.remove(now, from, user, false)
			}
		}
		r.needAll[from] = true
		delete(r.stale, from)
	}

	for _, user := range u.Join {
		r.add(from, user)
	}
	for _, user := range u.Leave {
		r.remove(now, from, user, true)
	}
	if u.End {
		t.dropReports(now, r, from, true)
	}
}

// add puts a user on a node. A join cancels a leave that has not been announced yet.
func (r *roster) add(node, user string) {
	if r.nodes[node][user] {
		return
	}

	r.nodes[node][user] = true
	r.count[user]++
	if r.count[user] > 1 || !r.announce {
		return
	}

	r.changed = true
	switch _, missing := r.missing[user]; {
	case missing:
		delete(r.missing, user)
	case r.leave[user]:
		delete(r.leave, user)
	default:
		r.join[user] = true
	}
}

// remove takes a user off a node. Unless the node said that the user left, the user may be
// reconnecting elsewhere, and the announcement is delayed.
func (r *roster) remove(now time.Time, node, user string, left bool) {
	if !r.nodes[node][user] {
		return
	}

	delete(r.nodes[node], user)
	r.count[user]--
	if r.count[user] > 0 {
		return
	}

	delete(r.count, user)
	if !r.announce {
		return
	}

	r.changed = true
	switch {
	case r.join[user]:
		delete(r.join, user)
	case left:
		r.leave[user] = true
	default:
		r.missing[user] = now
	}
}

// dropNode drops a node's reports from all rosters.
func (t *Tracker) dropNode(now time.Time, node string) {
	for _, r := range t.rosters {
		t.dropReports(now, r, node, false)
	}
}

// dropReports takes all users off a node; see remove for left. It drops a roster without nodes.
func (t *Tracker) dropReports(now time.Time, r *roster, node string, left bool) {
	t.touch(r)
	for user := range r.nodes[node] {
		r.remove(now, node, user, left)
	}

	delete(r.nodes, node)
	delete(r.needAll, node)
	delete(r.stale, node)
	if len(r.nodes) == 0 {
		t.dropRoster(r)
	}
}

func (t *Tracker) dropRoster(r *roster) {
	delete(t.rosters, r.topic)
	delete(t.pending, r.topic)
}

// pruneRosters drops topics that another node leads, and reports that were not renewed in time.
func (t *Tracker) pruneRosters(now time.Time) {
	for topic, r := range t.rosters {
		switch term := t.leader(topic); term.Node {
		case "":
		case t.self:
			t.renew(now, r, term)
		default:
			t.dropRoster(r)
			continue
		}

		if now.Sub(r.since) >= t.Delay {
			for node := range r.stale {
				t.dropReports(now, r, node, false)
			}
		}
		t.rescan = t.rescan || len(r.stale) > 0
	}
}

// Announced reports whether this node leads the topic and has announced its users.
func (t *Tracker) Announced(topic string) bool {
	r := t.rosters[topic]
	return r != nil && !r.announcedAt.IsZero()
}

// announce sends the changes of a roster to the nodes with subscribers.
func (t *Tracker) announce(now time.Time, r *roster) {
	// The users of a lost node who have not come back within Delay have left.
	for user, since := range r.missing {
		if now.Sub(since) >= t.Delay {
			delete(r.missing, user)
			r.leave[user] = true
			r.changed = true
		}
	}

	if !r.complete && now.Sub(r.since) >= t.Delay {
		r.complete = true // A user who has not been reported by now has left.
		for node := range r.nodes {
			r.needAll[node] = true
		}
	}

	large := len(r.count) > t.maxNames
	tooSoon := large && now.Sub(r.announcedAt) < countInterval
	if len(r.needAll) == 0 && (!r.changed || tooSoon) {
		return
	}

	needAll := r.needAll
	join := r.join.sorted()
	leave := r.leave.sorted()
	r.needAll = set{}
	r.join = set{}
	r.leave = set{}
	r.changed = false
	r.announcedAt = now

	for node := range r.nodes {
		u := Users{Topic: r.topic, Count: len(r.count), CountOnly: large, Early: !r.complete}
		switch {
		case large:
		case needAll[node]:
			u.All = true
			u.Join = slices.Sorted(maps.Keys(r.count))
			u.Join = slices.AppendSeq(u.Join, maps.Keys(r.missing))
		case len(join)+len(leave) == 0:
			continue
		default:
			u.Join = join
			u.Leave = leave
		}

		if node == t.self {
			t.applyRoster(now, &u)
		} else {
			t.send(node, Message{Rosters: []Users{u}})
		}
	}
}
