package relay

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/nines-go/nines/wsfanout/internal/hint"
	"github.com/nines-go/nines/wsfanout/internal/home"
	"github.com/nines-go/nines/wsfanout/internal/wire"
)

// maxBuffered bounds the live entries that are buffered while the log is being read.
const maxBuffered = 4096

// recordOverhead is added to the ID and data of a record when the size of a ring is computed.
const recordOverhead = 96

// A feedState is the state of a topic's subscription at the broker; see feed.go.
type feedState uint8

const (
	feedClosed feedState = iota
	feedOpening
	feedOpen
)

// A topic is this node's state for a topic that has local clients or publishes.
type topic struct {
	shard *Shard
	name  string

	clients map[home.ClientID]*client
	waiting []home.ClientID // clients without an Answer, in order of arrival
	joined  []home.ClientID // clients that have had their Answer; shared with events
	closeAt time.Duration   // when to close the feed; 0 while there are clients

	feed          feedState
	writerOnly    bool          // the feed was opened for the writer and has had no client since
	reading       bool          // a read is in flight
	readsStarted  uint64        // the number of reads started
	lastGoodRead  uint64        // the value of readsStarted for the last successful read
	retryAt       time.Duration // when to read or open again; 0 if no retry is due
	buffered      []Entry       // live entries that arrived during a read
	highestNumber uint64        // the highest number of any live entry
	takesSpans    bool          // the broker understands a hint.Span
	limits        hint.Limits   // those that the program has set, if the broker applies them

	// The ring caches the end of the log. These fields are valid while loaded is set.
	loaded        bool
	storeReplaced bool          // the ring is from a store that has since been replaced
	storeID       string        // the Log.ID of the current store
	lastNumber    uint64        // the number of the last entry applied, or 0
	base          home.Position // the position before records[0]
	// If base has offset 0, floor is the broker's oldest entry when the log began or was last seen
	// empty.
	floor       uint64
	firstNumber uint64 // if base has offset 0, the number of the log's first entry
	records     []*home.Record
	arrivals    []time.Duration // when each record was appended
	bytes       int

	older backfill                 // the reading of records before the ring
	muted map[home.ClientID]uint64 // the highest offset seen by each muted client (rewind.go)

	writer  writer
	ticking bool // listed in Shard.ticking
}

// scheduleTicks makes Node.Tick call tick until the topic has no timeout left to wait for.
func (t *topic) scheduleTicks() {
	if !t.ticking {
		t.ticking = true
		t.shard.ticking = append(t.shard.ticking, t)
	}
}

// A client is a local subscriber of a topic. Its cursor is cleared once it has its Answer.
type client struct {
	cursor    home.Cursor
	window    wire.Window
	firstRead uint64 // the number of the first read that starts after the client attached
}

// topicOf returns a topic, which it creates if necessary.
func (s *Shard) topicOf(name string) *topic {
	t := s.topics[name]
	if t == nil {
		t = &topic{shard: s, name: name, clients: map[home.ClientID]*client{}}
		s.topics[name] = t
	}
	return t
}

// Attach subscribes a client from its cursor. An Answer follows.
func (n *Node) Attach(now time.Duration, id home.ClientID, name string, c home.Cursor) {
	n.AttachWindow(now, id, name, c, wire.Window{})
}

// AttachWindow is Attach for a client that needs only a window of its Answer, and no later records.
func (n *Node) AttachWindow(now time.Duration, id home.ClientID, name string, c home.Cursor, w wire.Window) {
	s := n.ShardOf(name)
	s.advanceClock(now)

	t := s.topicOf(name)
	t.closeAt = 0
	t.writerOnly = false
	t.clients[id] = &client{cursor: c, window: w, firstRead: t.readsStarted + 1}
	t.waiting = append(t.waiting, id)

	switch t.feed {
	case feedClosed:
		t.openFeed()
	case feedOpen:
		t.serve()
	}
}

// Detach ends a client's subscription.
func (n *Node) Detach(now time.Duration, id home.ClientID, name string) {
	s := n.ShardOf(name)
	s.advanceClock(now)
	t := s.topics[name]
	if t == nil || t.clients[id] == nil {
		return
	}

	delete(t.clients, id)
	delete(t.muted, id)
	is := func(x home.ClientID) bool { return x == id }
	t.waiting = slices.DeleteFunc(t.waiting, is)
	t.joined = slices.DeleteFunc(t.joined, is)

	if len(t.clients) == 0 {
		t.closeAt = s.now + s.cfg.Linger
		t.scheduleTicks()
	}
}

// Since returns the records after a position for a client that fell behind; see home.Node.
func (n *Node) Since(name string, at home.Position, buf []*home.Record) ([]*home.Record, bool) {
	s := n.ShardOf(name)
	t := s.topics[name]
	if t == nil || !t.loaded || !t.holds(at) {
		return nil, false
	}

	recs := t.after(at.Offset)
	if cap(buf) > 0 {
		recs = recs[:min(len(recs), cap(buf))]
	}
	return append(buf[:0], recs...), true
}

// At returns this node's position in a topic, or false if it has not loaded the topic.
func (n *Node) At(name string) (home.Position, bool) {
	s := n.ShardOf(name)
	t := s.topics[name]
	if t == nil || !t.loaded {
		return home.Position{}, false
	}
	return t.last(), true
}

// last returns the position at the end of the ring.
func (t *topic) last() home.Position {
	if k := len(t.records); k > 0 {
		return t.records[k-1].Position
	}
	return t.base
}

// after returns the records after an offset, which must be between the base and the end.
func (t *topic) after(offset uint64) []*home.Record { return t.records[offset-t.base.Offset:] }

// holds reports whether the ring has every record after a position.
func (t *topic) holds(at home.Position) bool {
	switch {
	case at.Offset < t.base.Offset || at.Offset > t.last().Offset:
		return false
	case at.Offset > t.base.Offset:
		return t.records[at.Offset-t.base.Offset-1].Position == at
	case at.Offset == 0 && t.storeReplaced:
		return false
	case at.Offset == 0 && !t.shard.cfg.Sequenced:
		// at.Epoch.N is the broker's newest entry at a moment when the topic was empty. If that is
		// before the floor, a whole log may have been written and discarded since. If it is after
		// this log began, the position belongs to a later log.
		notBeforeFloor := at.Epoch.N+1 >= t.floor
		beforeLogBegan := at.Epoch.N <= t.base.Epoch.N || (len(t.records) > 0 && at.Epoch.N < t.firstNumber)
		return at.Epoch.Node == t.storeID && notBeforeFloor && beforeLogBegan
	}
	return at == t.base
}

// append adds records to the end of the ring, without delivering them.
func (t *topic) append(recs []*home.Record) {
	before := t.bytes
	for _, r := range recs {
		t.records = append(t.records, r)
		t.arrivals = append(t.arrivals, t.shard.now)
		t.bytes += recordOverhead + len(r.ID) + len(r.Data)
	}

	t.shard.stats.Appended += uint64(len(recs))
	t.shard.node.bytes.Add(int64(t.bytes - before))

	if !t.older.serving {
		t.trimSize()
	}
}

// trimSize drops the oldest records of a ring that is over its limit or the node's.
func (t *topic) trimSize() {
	limit := t.shard.cfg.RingBytes + t.older.extraBytes
	if t.shard.node.bytes.Load() > int64(t.shard.cfg.budget()) {
		limit = min(limit, t.bytes/2)
	}
	t.trim(func() bool { return t.writerOnly || t.bytes > limit })
}

// trimOld drops the records that are too old, and those that a backfill no longer needs.
func (t *topic) trimOld() {
	if t.older.until <= t.shard.now {
		t.older.extraBytes = 0
		t.older.tries = 0
		t.trim(func() bool { return t.bytes > t.shard.cfg.RingBytes })
	}

	age := min(t.shard.cfg.RingAge, cmp.Or(t.limits.Age, math.MaxInt64))
	t.trim(func() bool { return t.arrivals[0] < t.shard.now-age })
}

// trim drops the oldest record for as long as more returns true. The newest record always stays.
func (t *topic) trim(more func() bool) {
	dropped := 0
	for len(t.records) > 1 && more() {
		r := t.records[0]
		size := recordOverhead + len(r.ID) + len(r.Data)
		t.bytes -= size
		t.shard.node.bytes.Add(int64(-size))
		t.records[0] = nil
		t.base = r.Position
		t.records = t.records[1:]
		t.arrivals = t.arrivals[1:]
		dropped++
	}

	if dropped > 0 && cap(t.records) > 64 && len(t.records) < cap(t.records)/4 {
		// Move to smaller arrays, so that the large ones can be freed.
		t.records = slices.Clone(t.records)
		t.arrivals = slices.Clone(t.arrivals)
	}
}

// reset empties the ring. It leaves the base to the caller.
func (t *topic) reset() {
	t.shard.node.bytes.Add(int64(-t.bytes))
	t.records = nil
	t.arrivals = nil
	t.bytes = 0
}

// deliver outputs records for the joined clients, after a gap if that is not nil.
func (t *topic) deliver(recs []*home.Record, gap *home.Gap) {
	if len(t.joined) == 0 {
		return
	}
	t.shard.stats.Delivered += uint64(len(recs))
	t.reportMuted(recs)
	t.shard.out.Events = append(t.shard.out.Events, &home.Deliver{Topic: t.name, Gap: gap, Records: recs, Clients: t.joined})
}

// serve responds to the waiting clients, and starts a read for those that it cannot serve yet. A
// client whose position is not in the ring may have seen more than this node, so it gets a gap only
// after a read that started after it attached.
func (t *topic) serve() {
	if !t.loaded || t.storeReplaced || t.reading || len(t.waiting) == 0 {
		return
	}

	var stillWaiting []home.ClientID
	var backfillFrom []uint64 // the offsets from which clients need a backfill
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
			a.Kind = home.Resumed
			a.Start = pos
			a.Records = slices.Clone(t.after(a.Start.Offset))
		case !endOnly && t.needsBackfill(c):
			if !t.readPage(id, c) {
				stillWaiting = append(stillWaiting, id)
				backfillFrom = append(backfillFrom, t.backfillStart(pos))
			}
			continue
		case c.firstRead > t.lastGoodRead:
			stillWaiting = append(stillWaiting, id)
			continue
		case endOnly:
			a.Kind = home.Gapped
			a.From = pos
			a.Reason = gapReason(pos, a.Start)
		case rewound:
			t.answerRewound(a, pos, shown)
		default:
			t.shard.stats.Gaps++
			a.Kind = home.Gapped
			a.From = c.cursor.Pos
			a.Start = t.base
			a.Records = slices.Clone(t.records)
			a.Reason = gapReason(a.From, a.Start)
			if n := countPassed(a.Records, pos); n > 0 && t.shard.cfg.Sequenced {
				a.Reason = home.ReasonFork
				a.Start = a.Records[n-1].Position
				a.Records = a.Records[n:]
			}
		}

		c.cursor = home.Cursor{}
		t.joined = append(t.joined, id)
		t.shard.out.Events = append(t.shard.out.Events, a)
	}
	t.waiting = stillWaiting

	if len(backfillFrom) > 0 {
		t.backfill(slices.Min(backfillFrom))
	} else if len(stillWaiting) > 0 {
		t.read()
	}
}

// tick runs the retries that are due and closes an idle feed. It forgets the topic once nothing is
// pending.
func (t *topic) tick() {
	s := t.shard
	if t.retryAt != 0 && t.retryAt <= s.now {
		t.retryAt = 0
		switch {
		case t.feed == feedOpen && !t.reading:
			t.read()
		case t.feed == feedClosed && len(t.clients) > 0:
			t.openFeed()
		case t.reading:
			t.retryLater()
		}
	}

	t.writer.tick(t)

	if t.feed == feedClosed {
		t.closeAt = 0 // Open has failed, so there is nothing to close
	}
	if t.closeAt != 0 && t.closeAt <= s.now && t.feed == feedOpen && !t.reading {
		t.closeAt = 0
		t.feed = feedClosed
		t.loaded = false
		t.lastNumber = 0
		t.highestNumber = 0
		t.buffered = nil
		t.reset()
		s.request(Request{Kind: Close, Topic: t.name}, nil)
	}

	if t.retryAt != 0 || t.closeAt != 0 || t.writer.busy() {
		return
	}
	t.ticking = false
	if len(t.clients) == 0 && t.feed == feedClosed {
		delete(s.topics, t.name)
	}
}
