package relay

import (
	"math"
	"slices"
	"time"

	"github.com/nines-go/nines/wsfanout/internal/home"
)

// earlyMost bounds the entries that are kept while the log is being read.
const earlyMost = 4096

// overhead is what a record costs beside its text, in the books of the rings.
const overhead = 96

type feed uint8

const (
	closed feed = iota
	opening
	open
)

// A topic is one that has clients here, or is published to.
type topic struct {
	n    *Node
	name string

	clients map[home.ClientID]*client
	waiting []home.ClientID // not answered
	joined  []home.ClientID // answered
	until   time.Duration   // when to close the feed; 0: there are clients

	feed    feed
	reading bool
	reads   uint64 // begun
	done    uint64 // number of the last one that succeeded
	retry   time.Duration
	early   []Entry // came while the log was read
	seen    uint64  // highest number heard of

	// What this node has of the log, from the first answer on.
	known  bool
	lost   bool          // the broker's store was made anew since
	log    string        // its Log.ID
	number uint64        // of its last entry; 0: it had none
	base   home.Position // before recs[0]
	floor  uint64        // with offset 0 as base: the broker's oldest entry when the log began, or when it was seen empty
	born   uint64        // with offset 0 as base: number of the first entry
	recs   []*home.Record
	times  []time.Duration
	bytes  int

	partial bool                     // only the log's last entry was read, so the broker may have older ones
	muted   map[home.ClientID]uint64 // see rewind.go

	writer writer
	due    bool // in Node.due
}

// wake has tick called from now on, until it has nothing to wait for.
func (t *topic) wake() {
	if !t.due {
		t.due = true
		t.n.due = append(t.n.due, t)
	}
}

type client struct {
	cursor home.Cursor
	read   uint64 // the first read that began after it came
}

func (n *Node) topicOf(name string) *topic {
	t := n.topics[name]
	if t == nil {
		t = &topic{n: n, name: name, clients: map[home.ClientID]*client{}}
		n.topics[name] = t
	}
	return t
}

// Attach subscribes a client from its cursor; an Answer follows.
func (n *Node) Attach(now time.Duration, id home.ClientID, name string, c home.Cursor) {
	n.begin(now)
	t := n.topicOf(name)
	t.until = 0
	t.clients[id] = &client{cursor: c, read: t.reads + 1}
	t.waiting = append(t.waiting, id)
	switch t.feed {
	case closed:
		t.open()
	case open:
		t.serve()
	}
}

// Detach ends a client's subscription.
func (n *Node) Detach(now time.Duration, id home.ClientID, name string) {
	n.begin(now)
	t := n.topics[name]
	if t == nil || t.clients[id] == nil {
		return
	}
	delete(t.clients, id)
	delete(t.muted, id)
	is := func(x home.ClientID) bool { return x == id }
	t.waiting, t.joined = slices.DeleteFunc(t.waiting, is), without(t.joined, id)
	if len(t.clients) == 0 {
		t.until = n.now + n.cfg.Linger
		t.wake()
	}
}

// without returns a list of its own: events share the former one.
func without(list []home.ClientID, id home.ClientID) []home.ClientID {
	i := slices.Index(list, id)
	if i < 0 {
		return list
	}
	return append(slices.Clone(list[:i]), list[i+1:]...)
}

// Since returns the records after a position for a client that fell behind; see home.Node.
func (n *Node) Since(name string, at home.Position, buf []*home.Record) ([]*home.Record, bool) {
	t := n.topics[name]
	if t == nil || !t.known || !t.holds(at) {
		return nil, false
	}
	recs := t.after(at.Offset)
	if cap(buf) > 0 {
		recs = recs[:min(len(recs), cap(buf))]
	}
	return append(buf[:0], recs...), true
}

// At returns where this node stands in a topic, and whether it follows it.
func (n *Node) At(name string) (home.Position, bool) {
	t := n.topics[name]
	if t == nil || !t.known {
		return home.Position{}, false
	}
	return t.last(), true
}

func (t *topic) last() home.Position {
	if k := len(t.recs); k > 0 {
		return t.recs[k-1].Position
	}
	return t.base
}

func (t *topic) after(offset uint64) []*home.Record { return t.recs[offset-t.base.Offset:] }

// holds reports whether all that follows a position is here.
func (t *topic) holds(at home.Position) bool {
	switch {
	case at.Offset < t.base.Offset || at.Offset > t.last().Offset:
		return false
	case at.Offset > t.base.Offset:
		return t.recs[at.Offset-t.base.Offset-1].Position == at
	case at.Offset == 0 && t.lost:
		return false
	case at.Offset == 0:
		// It says when the topic had no log: not before the oldest that could have been forgotten, and not after what is here.
		return at.Epoch.Node == t.log && at.Epoch.N+1 >= t.floor && (at.Epoch.N <= t.base.Epoch.N || len(t.recs) > 0 && at.Epoch.N < t.born)
	}
	return at == t.base
}

func (t *topic) append(recs []*home.Record) {
	before := t.bytes
	for _, r := range recs {
		t.recs = append(t.recs, r)
		t.times = append(t.times, t.n.now)
		t.bytes += overhead + len(r.ID) + len(r.Data)
	}
	t.n.stats.Appended += uint64(len(recs))
	t.n.bytes += t.bytes - before
	most := t.n.cfg.RingBytes
	if t.n.bytes > t.n.cfg.NodeBytes {
		most = min(most, t.bytes/2)
	}
	t.trim(func() bool { return t.bytes > most })
}

func (t *topic) trimAge() {
	t.trim(func() bool { return t.times[0] < t.n.now-t.n.cfg.RingAge })
}

// trim drops the oldest records; the newest always stays.
func (t *topic) trim(more func() bool) {
	k := 0
	for len(t.recs) > 1 && more() {
		r := t.recs[0]
		size := overhead + len(r.ID) + len(r.Data)
		t.bytes -= size
		t.n.bytes -= size
		t.base, t.recs, t.times = r.Position, t.recs[1:], t.times[1:]
		t.partial = false
		k++
	}
	if k > 0 && cap(t.recs) > 64 && len(t.recs) < cap(t.recs)/4 {
		t.recs, t.times = slices.Clone(t.recs), slices.Clone(t.times) // or the dropped ones stay
	}
}

func (t *topic) reset() {
	t.n.bytes -= t.bytes
	t.recs, t.times, t.bytes = nil, nil, 0
}

func (t *topic) deliver(recs []*home.Record, gap *home.Gap) {
	if len(t.joined) == 0 {
		return
	}
	t.n.stats.Delivered += uint64(len(recs))
	t.reportMuted(recs)
	t.n.out.Events = append(t.n.out.Events, &home.Deliver{Topic: t.name, Gap: gap, Records: recs, Clients: t.joined})
}

// serve answers the clients that wait. One whose position is not here is answered after a read that began later than it came: it may have seen
// more than this node.
func (t *topic) serve() {
	if !t.known || t.lost || t.reading || len(t.waiting) == 0 {
		return
	}
	var left []home.ClientID
	older := false
	joined := slices.Clone(t.joined)
	for _, id := range t.waiting {
		c := t.clients[id]
		a := &home.Answer{Client: id, Topic: t.name, Start: t.last()}
		pos := c.cursor.Pos
		shown, rewound := t.rewound(&c.cursor)
		// Hub.Position attaches with a cursor that has seen everything, to learn only the end.
		endOnly := len(c.cursor.Seen) == 1 && c.cursor.Seen[0].Offset == math.MaxUint64
		switch {
		case c.cursor.IsZero():
			a.Kind = home.Fresh
		case t.holds(pos) && !rewound:
			a.Kind, a.Start = home.Resumed, pos
			a.Records = slices.Clone(t.after(a.Start.Offset))
		case t.partial && !endOnly && (pos.Offset < t.base.Offset || pos.Epoch != t.base.Epoch):
			left, older = append(left, id), true
			continue
		case c.read > t.done:
			left = append(left, id)
			continue
		case endOnly:
			a.Kind, a.From, a.Reason = home.Gapped, pos, reason(pos, a.Start)
		case rewound:
			t.answerRewound(a, pos, shown)
		default:
			t.n.stats.Gaps++
			a.Kind, a.From, a.Start, a.Records = home.Gapped, c.cursor.Pos, t.base, slices.Clone(t.recs)
			a.Reason = reason(a.From, a.Start)
		}
		c.cursor = home.Cursor{}
		joined = append(joined, id)
		t.n.out.Events = append(t.n.out.Events, a)
	}
	t.waiting, t.joined = left, joined
	if older {
		t.backfill()
	} else if len(left) > 0 {
		t.read()
	}
}

// tick does what has waited for its time, and forgets the topic when nothing is left to do.
func (t *topic) tick() {
	n := t.n
	if t.retry != 0 && t.retry <= n.now {
		t.retry = 0
		switch {
		case t.feed == open && !t.reading:
			t.read()
		case t.feed == closed && len(t.clients) > 0:
			t.open()
		case t.reading:
			t.later()
		}
	}
	t.writer.tick(t)
	if t.until != 0 && t.until <= n.now && t.feed == open && !t.reading {
		t.until, t.feed, t.known, t.number, t.seen, t.early = 0, closed, false, 0, 0, nil
		t.reset()
		n.ask(Ask{Kind: Close, Topic: t.name}, nil)
	}
	if t.retry != 0 || t.until != 0 || t.writer.busy() {
		return
	}
	t.due = false
	if len(t.clients) == 0 && t.feed == closed {
		delete(n.topics, t.name)
	}
}
