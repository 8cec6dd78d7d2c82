package relay

import (
	"encoding/binary"
	"maps"
	"math"
	"time"

	"github.com/nines-go/nines/wsfanout/internal/home"
)

// Appends are conditional, so the hub nearest to the broker would win every race for a busy topic.
// Hubs that contend for a topic therefore take turns, as in Lamport's bakery algorithm: each
// announces a ticket above all that it knows, and the lowest ticket writes. Tickets are only
// advice. If one is lost, late or ignored, the condition on the append still keeps the log right.

// TurnTopic is the broker topic to which hubs send their tickets. An application may use the same
// name, because tickets and records begin with different version bytes.
const TurnTopic = "wsfanout.turns"

const (
	turnVersion = 0x80
	// ticketTTL is the longest that a dead or stalled hub delays the others.
	ticketTTL = 500 * time.Millisecond
	// claimAfter conflicts in a row mean contention, so the writer takes a ticket. A single
	// conflict only means that the tail was stale.
	claimAfter = 2
	// requeueAfter conflicts move a writer to the back, because its rival may ignore tickets.
	requeueAfter = 4
)

// peerTickets holds the tickets of other hubs for the topics of one shard.
type peerTickets struct {
	lastSerial uint64                       // of this shard's latest announcement
	tickets    map[string]map[string]ticket // by topic and hub
}

// A ticket is another hub's place in the queue for a topic.
type ticket struct {
	value   uint64 // 0 after a release
	serial  uint64 // orders the announcements of one hub for one topic
	expires time.Duration
}

// An ownTicket is a writer's own ticket.
type ownTicket struct {
	value     uint64        // 0 if it has none
	announced time.Duration // when the ticket was last sent
	conflicts int           // appends in a row that another hub has won
}

func (ts *peerTickets) expire(now time.Duration) {
	for topic, byHub := range ts.tickets {
		maps.DeleteFunc(byHub, func(_ string, k ticket) bool { return k.expires <= now })
		if len(byHub) == 0 {
			delete(ts.tickets, topic)
		}
	}
}

// highest returns the highest ticket of another hub, or 0 if no hub waits for the topic.
func (ts *peerTickets) highest(topic string) (value uint64) {
	for _, k := range ts.tickets[topic] {
		value = max(value, k.value)
	}
	return value
}

// listen subscribes to the tickets of other hubs, once for all shards.
func (s *Shard) listen() {
	next := &s.node.listenAt
	if at := next.Load(); int64(s.now) < at || !next.CompareAndSwap(at, math.MaxInt64) {
		return
	}
	s.request(Request{Kind: Listen, Topic: TurnTopic}, func(r *Result) {
		if r.Err != nil {
			next.Store(int64(s.now + s.cfg.Retry))
		}
	})
}

// ShardOfTurn returns the shard that must handle a message that was sent to TurnTopic.
func (n *Node) ShardOfTurn(data []byte) *Shard {
	d := decoder{b: data[min(1, len(data)):]}
	d.text() // the hub
	return n.ShardOf(d.text())
}

// Turn handles a message that was sent to TurnTopic.
func (s *Shard) Turn(now time.Duration, data []byte) {
	s.advanceClock(now)
	if len(data) == 0 || data[0] != turnVersion {
		return
	}

	d := decoder{b: data[1:]}
	hub := d.text()
	name := d.text()
	k := ticket{serial: d.number(), value: d.number(), expires: s.now + ticketTTL}
	log := d.text()
	number := d.number()
	at := home.Position{Epoch: home.Term{N: d.number(), Node: d.text()}, Offset: d.number()}

	ts := &s.peerTickets
	if d.bad || hub == s.cfg.ID || k.serial <= ts.tickets[name][hub].serial {
		return
	}

	if ts.tickets == nil {
		ts.tickets = map[string]map[string]ticket{}
	}
	if ts.tickets[name] == nil {
		ts.tickets[name] = map[string]ticket{}
	}
	ts.tickets[name][hub] = k

	// The ticket may let a waiting writer proceed, and may save it the read of the tail.
	t := s.topics[name]
	if t == nil || len(t.writer.queue) == 0 || t.writer.inFlight {
		return
	}
	w := &t.writer
	laterThanTail := w.storeID == log && number > w.tailNumber
	if number > 0 && (!w.tailKnown || laterThanTail) {
		w.tailKnown = true
		w.storeID = log
		w.tailNumber = number
		w.tailPos = at
	}
	w.advance(t)
}

// sendTicket announces the writer's ticket together with the tail, which saves the next writer a
// request.
func (w *writer) sendTicket(t *topic, value uint64) {
	s := t.shard
	s.peerTickets.lastSerial++
	w.ticket.value = value
	w.ticket.announced = s.now

	number := w.tailNumber
	if !w.tailKnown {
		number = 0
	}

	b := appendText(appendText([]byte{turnVersion}, s.cfg.ID), t.name)
	b = binary.AppendUvarint(binary.AppendUvarint(b, s.peerTickets.lastSerial), value)
	b = binary.AppendUvarint(appendText(b, w.storeID), number)
	b = appendText(binary.AppendUvarint(b, w.tailPos.Epoch.N), w.tailPos.Epoch.Node)
	b = binary.AppendUvarint(b, w.tailPos.Offset)

	s.request(Request{Kind: Send, Topic: TurnTopic, Data: b}, nil)
}

// hasTurn reports whether the writer may append now. It takes or renews a ticket as needed.
func (w *writer) hasTurn(t *topic) bool {
	s := t.shard
	switch highest := s.peerTickets.highest(t.name); {
	case w.ticket.value == 0 && highest > 0:
		w.sendTicket(t, highest+1)
	case w.ticket.value > 0 && s.now-w.ticket.announced > ticketTTL/4:
		w.sendTicket(t, w.ticket.value)
	}

	// The lowest ticket writes, and the hub's ID breaks a tie.
	own := w.ticket.value
	for hub, k := range s.peerTickets.tickets[t.name] {
		ahead := k.value < own || (k.value == own && hub < s.cfg.ID)
		if k.value > 0 && ahead {
			return false
		}
	}
	return true
}

// conflict notes that another hub appended first.
func (w *writer) conflict(t *topic) {
	w.ticket.conflicts++
	if (w.ticket.value == 0 && w.ticket.conflicts >= claimAfter) || w.ticket.conflicts >= requeueAfter {
		w.ticket.conflicts = 0
		w.sendTicket(t, t.shard.peerTickets.highest(t.name)+1)
	}
}

// passTurn hands the turn on after an append. A writer with more messages goes behind the hubs that
// wait, and any other announces a release.
func (w *writer) passTurn(t *topic) {
	w.ticket.conflicts = 0
	switch highest := t.shard.peerTickets.highest(t.name); {
	case highest > 0 && len(w.queue) > 0:
		w.sendTicket(t, highest+1)
	case highest > 0 || w.ticket.value > 0:
		w.sendTicket(t, 0)
	}
}

// releaseTurn gives up the writer's ticket, if it has one.
func (w *writer) releaseTurn(t *topic) {
	if w.ticket.value > 0 {
		w.sendTicket(t, 0)
	}
}
