package presence

import (
	"maps"
	"slices"
	"time"

	"github.com/nines-go/nines/wsfanout/internal/cursor"
)

// A localTopic holds the users of a topic on this node.
type localTopic struct {
	announce bool
	sockets  map[string]int       // by user
	departed map[string]time.Time // when a user's last socket closed
	reported cursor.Term          // the leader that has a full report, or zero
	known    *rosterCopy          // the roster that local subscribers have been sent, or nil
}

// A rosterCopy is what this node knows of a topic's roster.
type rosterCopy struct {
	users set // nil if there are too many to name
	count int
}

// A departure is the closing of a user's last socket. It counts as leaving after Tracker.Delay.
type departure struct {
	topic, user string
	at          time.Time
}

// Join counts a socket of a user. With announce, the topic's changes appear in the output.
func (t *Tracker) Join(now time.Time, topic, user string, announce bool) {
	l := t.local[topic]
	if l == nil {
		l = &localTopic{announce: announce, sockets: map[string]int{}, departed: map[string]time.Time{}}
		t.local[topic] = l
		t.samples.add(topic)
	}

	_, present := l.sockets[user]
	l.sockets[user]++
	delete(l.departed, user)
	if !present {
		t.report(now, l, Users{Topic: topic, Join: []string{user}})
	}
}

// Leave undoes one Join.
func (t *Tracker) Leave(now time.Time, topic, user string) {
	l := t.local[topic]
	if l == nil {
		return
	}

	if _, conns := TopicOf(topic); conns { // A connection does not come back.
		delete(l.sockets, user)
		t.report(now, l, Users{Topic: topic, Leave: []string{user}})
		return
	}

	l.sockets[user]--
	if l.sockets[user] == 0 {
		l.departed[user] = now
		t.departures = append(t.departures, departure{topic, user, now})
	}
}

// Rename replaces the name of a connection that has joined a topic of ConnsOf, in a single change.
func (t *Tracker) Rename(now time.Time, topic, old, name string) {
	l := t.local[topic]
	if l == nil {
		return
	}
	delete(l.sockets, old)
	l.sockets[name] = 1
	t.report(now, l, Users{Topic: topic, Join: []string{name}, Leave: []string{old}})
}

// Topics returns the number of topics in which a user is present on this node.
func (t *Tracker) Topics(user string) (n int) {
	for _, l := range t.local {
		if _, ok := l.sockets[user]; ok {
			n++
		}
	}
	return n
}

// Known returns the last announced roster of a topic, for a new subscriber.
func (t *Tracker) Known(topic string) (Users, bool) {
	l := t.local[topic]
	if l == nil || l.known == nil {
		return Users{}, false
	}
	return Users{Topic: topic, All: true, Join: l.known.users.sorted(), Count: l.known.count}, true
}

// expire reports the users as gone whose last socket closed Delay ago.
func (t *Tracker) expire(now time.Time) {
	for len(t.departures) > 0 && now.Sub(t.departures[0].at) >= t.Delay {
		d := t.departures[0]
		t.departures = t.departures[1:]
		// A user who has joined again since then is not in departed, or has a later time there.
		if l := t.local[d.topic]; l != nil && l.departed[d.user].Equal(d.at) {
			delete(l.departed, d.user)
			delete(l.sockets, d.user)
			t.report(now, l, Users{Topic: d.topic, Leave: []string{d.user}})
		}
	}

	if len(t.departures) == 0 {
		t.departures = nil
	}
}

// report sends a change to the leader, or all users if the leader is new. A topic without users is
// forgotten once a leader has been informed.
func (t *Tracker) report(now time.Time, l *localTopic, u Users) {
	term := t.leader(u.Topic)
	if term.Node == "" || t.self == "" {
		l.reported = cursor.Term{}
		t.rescan = true // Tick tries again
		return
	}

	if term != l.reported {
		u = Users{Topic: u.Topic, Join: slices.Collect(maps.Keys(l.sockets)), All: true}
		l.reported = term
	}

	u.End = len(l.sockets) == 0
	if u.End {
		delete(t.local, u.Topic)
	}

	u.Announce = l.announce
	if term.Node == t.self {
		t.applyReport(now, t.self, &u)
	} else {
		t.send(term.Node, Message{Reports: []Users{u}})
	}
}

// applyRoster updates the local copy from the leader's announcement and outputs the difference.
func (t *Tracker) applyRoster(now time.Time, u *Users) {
	l := t.local[u.Topic]
	if l == nil {
		return
	}

	old := l.known
	named := old != nil && old.users != nil
	users := setOf(u.Join)
	switch {
	// A new leader may lack reports, so its count may be too low.
	case u.Early && old != nil && !named && u.Count < old.count:
		return
	case u.CountOnly:
		l.known = &rosterCopy{count: u.Count}
		t.out.Changes = append(t.out.Changes, Users{Topic: u.Topic, Count: u.Count})
		return
	case !u.All && !named: // There is no list to change. A full report makes the leader send one.
		l.known = nil
		l.reported = cursor.Term{}
		t.report(now, l, Users{Topic: u.Topic})
		return
	case named && (!u.All || u.Early): // An early list only adds users, because it may lack some.
		maps.Copy(users, old.users)
		for _, user := range u.Leave {
			delete(users, user)
		}
	}

	l.known = &rosterCopy{users, len(users)}
	change := Users{Topic: u.Topic, Count: len(users)}
	if named {
		change.Join = users.without(old.users)
		change.Leave = old.users.without(users)
	} else {
		change.Join = users.sorted()
		change.All = true
	}
	if change.All || len(change.Join)+len(change.Leave) > 0 {
		t.out.Changes = append(t.out.Changes, change)
	}
}
