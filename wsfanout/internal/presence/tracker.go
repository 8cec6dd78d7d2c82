// Package presence tracks which users are subscribed to a topic on all nodes.
//
// Each node reports its own users to the leader of the topic's partition, so the users of a failed
// node disappear with it. A user is reported as gone only after a delay, so that reconnecting to
// another node does not count as leaving. A full report repairs whatever a leader has missed.
//
// A Tracker has no goroutine, clock or lock. Its caller passes the time and sends its output.
//
// local.go has this node's users and its reports, and roster.go the leader's side. samples.go finds
// changes of leaders, and conns.go tracks connections in place of users.
package presence

import (
	"maps"
	"slices"
	"time"

	"github.com/nines-go/nines/wsfanout/internal/cursor"
)

const (
	scanInterval  = 2 * time.Second // between checks for new leaders while the view is stable
	countInterval = time.Second     // between announcements of the count of a large topic
)

// A Message travels between trackers as JSON.
type Message struct {
	Reports  []Users `json:"present,omitempty"` // the sender's users, for the leader
	Resend   bool    `json:"again,omitempty"`   // the leader requests full reports
	Rosters  []Users `json:"roster,omitempty"`  // the users of all nodes, from the leader
	Query    *Users  `json:"who,omitempty"`
	Response *Users  `json:"here,omitempty"`
}

// Empty reports whether the message has no content.
func (m *Message) Empty() bool {
	return len(m.Reports)+len(m.Rosters) == 0 && !m.Resend && m.Query == nil && m.Response == nil
}

// Users describes the users of one topic, or a change to them.
type Users struct {
	Topic     string   `json:"topic"`
	Join      []string `json:"join,omitempty"`
	Leave     []string `json:"leave,omitempty"`
	All       bool     `json:"all,omitempty"` // Join is the complete list
	End       bool     `json:"end,omitempty"` // the sender has no subscribers left
	Count     int      `json:"count,omitempty"`
	CountOnly bool     `json:"large,omitempty"`
	Early     bool     `json:"early,omitempty"` // the leader is new and may lack reports
	QueryID   uint64   `json:"ask,omitempty"`
	NotLeader bool     `json:"not,omitempty"` // the query reached the wrong node

	// Announce says that subscribers are notified of changes. The receiver of a report sets it.
	Announce bool `json:"-"`
}

// A Send is a message for another node.
type Send struct {
	To      string
	Message Message
}

// Output holds the actions that the caller must perform.
type Output struct {
	Sends     []Send
	Changes   []Users // for local subscribers
	Responses []Users // to this node's queries
}

// A Tracker is one node's part of the presence protocol.
type Tracker struct {
	// Delay is how long a user without sockets stays present.
	Delay time.Duration

	self     string
	maxNames int
	leader   func(topic string) cursor.Term
	out      Output

	local      map[string]*localTopic
	departures []departure        // oldest first
	rosters    map[string]*roster // topics that this node leads
	pending    map[string]*roster // those that may have something to announce
	view       map[string]bool    // nodes whose reports count
	scanUntil  time.Time          // until then every tick checks for new leaders
	scanned    time.Time
	rescan     bool // the next check must visit all topics
	samples    samples
	repairAt   time.Time // zero unless a Repair is pending
}

// New returns a Tracker that announces only the count of a topic with more than maxNames users.
// The leader function returns the term of a topic's leader, or zero if it has none.
func New(maxNames int, leader func(topic string) cursor.Term) *Tracker {
	return &Tracker{
		Delay:    5 * time.Second,
		maxNames: maxNames,
		leader:   leader,
		local:    map[string]*localTopic{},
		rosters:  map[string]*roster{},
		samples:  samples{},
	}
}

// Take returns the output since the last call.
func (t *Tracker) Take() Output {
	out := t.out
	t.out = Output{}
	return out
}

func (t *Tracker) send(to string, m Message) { t.out.Sends = append(t.out.Sends, Send{to, m}) }

// SetView drops the reports of nodes that are gone and requests those of new nodes.
func (t *Tracker) SetView(now time.Time, self string, alive []string) {
	before := t.view
	t.rescan = true
	t.self = self
	t.view = make(map[string]bool, len(alive))
	t.scanUntil = now.Add(t.Delay)

	for _, node := range alive {
		t.view[node] = true
		if !before[node] && node != self {
			t.send(node, Message{Resend: true})
		}
	}
	for node := range before {
		if !t.view[node] {
			t.dropNode(now, node)
		}
	}
}

// Resync replaces the reports of a node, some of which may have been lost.
func (t *Tracker) Resync(now time.Time, node string) {
	t.dropNode(now, node)
	t.send(node, Message{Resend: true})
}

// Repair replaces all reports after this node has missed a view, in which other nodes may have led
// its topics. Reports that their nodes do not repeat are dropped after Delay.
// It begins after Delay without another call, so that it adds no load while members come and go.
func (t *Tracker) Repair(now time.Time) { t.repairAt = now.Add(t.Delay) }

// repair forgets the terms of all reports and rosters, so that every node reports again.
func (t *Tracker) repair(now time.Time) {
	t.repairAt = time.Time{}
	t.scanUntil = now.Add(t.Delay)
	t.rescan = true

	for _, l := range t.local {
		l.reported = cursor.Term{}
	}

	reporters := set{}
	for _, r := range t.rosters {
		r.term = cursor.Term{}
		for node := range r.nodes {
			reporters[node] = true
		}
	}
	for _, node := range reporters.without(set{t.self: true}) {
		t.send(node, Message{Resend: true})
	}
}

// Receive handles a message from another node.
func (t *Tracker) Receive(now time.Time, from string, m *Message) {
	for i := range m.Reports {
		// A node outside the view is asked for a full report when it enters the view.
		if u := &m.Reports[i]; t.view[from] && t.leader(u.Topic).Node == t.self {
			t.applyReport(now, from, u)
		}
	}

	if m.Resend {
		t.scanUntil = now.Add(t.Delay)
		t.rescan = true
		for _, l := range t.local {
			if l.reported.Node == from {
				l.reported = cursor.Term{}
			}
		}
	}

	for i := range m.Rosters {
		t.applyRoster(now, &m.Rosters[i])
	}

	if m.Query != nil {
		t.send(from, Message{Response: t.respond(m.Query)})
	}
	if m.Response != nil {
		t.out.Responses = append(t.out.Responses, *m.Response)
	}
}

// Query requests the users of a topic. No response follows if the topic has no leader.
func (t *Tracker) Query(id uint64, topic string, countOnly bool) {
	q := &Users{Topic: topic, QueryID: id, CountOnly: countOnly}
	switch leader := t.leader(topic).Node; leader {
	case "":
	case t.self:
		t.out.Responses = append(t.out.Responses, *t.respond(q))
	default:
		t.send(leader, Message{Query: q})
	}
}

// respond returns the response to a query.
func (t *Tracker) respond(q *Users) *Users {
	u := &Users{Topic: q.Topic, QueryID: q.QueryID, NotLeader: t.leader(q.Topic).Node != t.self}
	if r := t.rosters[q.Topic]; r != nil && !u.NotLeader {
		u.Count = len(r.count)
		if !q.CountOnly {
			u.Join = slices.Sorted(maps.Keys(r.count))
		}
	}
	return u
}

// Tick expires departed users, reports to new leaders and announces changes.
func (t *Tracker) Tick(now time.Time) {
	t.expire(now)
	if !t.repairAt.IsZero() && !now.Before(t.repairAt) {
		t.repair(now)
	}

	if now.Before(t.scanUntil) || now.Sub(t.scanned) >= scanInterval {
		t.scanned = now
		if t.samples.refresh(t.leader) || t.rescan {
			t.scan(now)
		}
	}

	for topic, r := range t.pending {
		t.announce(now, r)
		if r.complete && !r.changed && len(r.missing)+len(r.needAll) == 0 {
			delete(t.pending, topic)
		}
	}
	if len(t.pending) == 0 {
		t.pending = nil // Ranging over a map takes as long as when it was full.
	}
}

// scan compares the leader of every topic with the known one.
func (t *Tracker) scan(now time.Time) {
	t.rescan = false
	for topic, l := range t.local {
		if term := t.leader(topic); term.Node == "" {
			t.rescan = true
		} else if term != l.reported {
			t.report(now, l, Users{Topic: topic})
		}
	}
	t.pruneRosters(now)
}

// A set holds users or nodes.
type set map[string]bool

func setOf(names []string) set {
	s := make(set, len(names))
	for _, name := range names {
		s[name] = true
	}
	return s
}

// without returns the sorted members of s that are not in other.
func (s set) without(other set) []string {
	return slices.DeleteFunc(s.sorted(), func(name string) bool { return other[name] })
}

func (s set) sorted() []string { return slices.Sorted(maps.Keys(s)) }
