package relay

import (
	"errors"
	"slices"
	"time"

	"github.com/nines-go/nines/wsfanout/internal/home"
)

// A publish is a message that the broker has not acknowledged.
type publish struct {
	handle home.Handle
	home.Publish
	started  time.Duration
	canceled bool // no Ack is output for it
}

// Limits of one append. NATS accepts batches of up to 1,000 messages.
const (
	batchEntries = 500
	batchBytes   = 512 << 10
)

// maxMissed is about the number of live entries that cost as much as a refused append and a Tail. A
// writer that often misses no more than that opens the feed.
const maxMissed = 16

// A writer appends a topic's messages. Each entry contains its offset, so only one append is in
// flight at a time; the messages that are queued meanwhile form the next batch.
//
// While its queue is not empty, a writer repeats these steps:
//
//   - It waits for its turn, if other hubs contend for the topic (ticket.go).
//   - It reads the tail, which is the log's last entry, unless it knows it from its last append,
//     a ticket or the feed.
//   - It appends a batch, on condition that the tail has not changed.
//
// If the append succeeds, the stored messages are acknowledged. After ErrMoved the writer forgets
// the tail. After any other error the outcome is unknown, so it backs off and then sends the first
// message alone, for the broker to recognize by its ID.
//
// Invariants:
//
//   - At most one Tail or Append is in flight.
//   - Messages are appended and acknowledged in the order of the queue.
//   - A message leaves the queue only when it is stored, canceled or timed out, and never while a
//     request is in flight.
type writer struct {
	queue       []*publish
	inFlight    bool          // a Tail or an Append is in flight
	retryAt     time.Duration // when the backoff after a failure ends
	lastRequest time.Duration // when the latest request was sent
	single      bool          // the next message is probably a duplicate, which would fail a batch
	batchTarget int           // the queue length that ends awaitBatch's pause, or 0
	ticket      ownTicket

	// These fields describe the tail while tailKnown is set.
	tailKnown  bool
	tailNumber uint64 // 0 if the log is empty
	tailPos    home.Position
	storeID    string
	oldest     uint64 // Log.Oldest when the tail was read; the floor of a new log
	tailReadAt time.Duration
}

// busy reports whether the writer still needs its topic and the topic's ticks.
func (w *writer) busy() bool { return len(w.queue) > 0 || w.inFlight || w.tailKnown }

// Publish queues a message. Its Ack follows, at once if the message is ephemeral.
func (s *Shard) Publish(now time.Duration, p home.Publish) (home.Handle, error) {
	s.advanceClock(now)
	s.lastHandle += home.Handle(len(s.node.shards))
	h := s.lastHandle

	if p.Ephemeral {
		r := home.Record{ID: p.ID, Data: p.Data}
		s.request(Request{Kind: Send, Topic: p.Topic, Data: encode(&r, 0)}, nil)
		s.out.Acks = append(s.out.Acks, home.Ack{Handle: h, Topic: p.Topic, ID: p.ID, Copies: 1})
		return h, nil
	}

	if !s.cfg.Sequenced {
		s.listen()
	}

	t := s.topicOf(p.Topic)
	pub := &publish{handle: h, Publish: p, started: s.now}
	s.byHandle[h] = pub
	t.writer.queue = append(t.writer.queue, pub)
	t.scheduleTicks()
	t.writer.advance(t)
	return h, nil
}

// Cancel abandons a publish. The message may still appear, and no Ack follows.
func (n *Node) Cancel(h home.Handle) {
	s := &n.shards[h%home.Handle(len(n.shards))]
	if pub := s.byHandle[h]; pub != nil {
		pub.canceled = true
		pub.Publish = home.Publish{} // It stays in the queue for as long as a request is in flight.
		delete(s.byHandle, h)
	}
}

// finishHead removes the first publish from the queue and outputs ack for it, unless it was
// canceled.
func (w *writer) finishHead(s *Shard, ack home.Ack) {
	pub := w.queue[0]
	w.queue[0] = nil
	w.queue = w.queue[1:]
	if len(w.queue) == 0 {
		w.queue = nil
	}

	if pub.canceled {
		return
	}
	delete(s.byHandle, pub.handle)
	ack.Handle = pub.handle
	ack.Topic = pub.Topic
	ack.ID = pub.ID
	s.out.Acks = append(s.out.Acks, ack)
}

// advance takes the writer's next step: it appends the head of the queue, or first requests the
// tail.
func (w *writer) advance(t *topic) {
	s := t.shard
	if w.inFlight {
		return
	}

	for len(w.queue) > 0 && (w.queue[0].canceled || s.now-w.queue[0].started >= s.cfg.Uncertain) {
		w.finishHead(s, home.Ack{Err: home.ErrUncertain})
	}

	if len(w.queue) == 0 || w.retryAt > s.now {
		w.releaseTurn(t)
		return
	}

	if s.cfg.Sequenced {
		w.dropCanceled()
		w.appendSequenced(t)
		return
	}

	if len(w.queue) < w.batchTarget || !w.hasTurn(t) {
		return
	}

	// The condition "after entry 0" holds for any empty log, so an old read of one is not trusted.
	if w.tailNumber == 0 && s.now-w.tailReadAt > s.cfg.Retry {
		w.tailKnown = false // a log may have begun and been discarded since
	}

	w.inFlight = true
	w.lastRequest = s.now
	w.batchTarget = 0
	if !w.tailKnown {
		s.request(Request{Kind: Tail, Topic: t.name, Urgent: true}, func(r *Result) { w.onTail(t, r) })
		return
	}

	w.dropCanceled()
	req := Request{Kind: Append, Topic: t.name, Log: w.storeID, After: w.tailNumber, Batch: w.batch()}
	s.request(req, func(r *Result) { w.onAppend(t, r) })
}

// dropCanceled removes the canceled messages before an append. One that waits behind another
// caller's message would otherwise be stored, although earlier ones of its own caller were not.
func (w *writer) dropCanceled() {
	w.queue = slices.DeleteFunc(w.queue, func(p *publish) bool { return p.canceled })
}

// batch encodes the head of the queue as the entries that follow the tail.
func (w *writer) batch() (b Batch) {
	at := w.tailPos
	size := 0
	for i, p := range w.queue {
		size += len(p.Data)
		if i > 0 && (w.single || i == batchEntries || size > batchBytes) {
			break
		}

		floor := uint64(0)
		at.Offset++
		if at.Offset == 1 {
			floor = w.oldest
		}
		b.IDs = append(b.IDs, p.ID)
		b.Data = append(b.Data, encode(&home.Record{Position: at, ID: p.ID, Data: p.Data}, floor))
	}
	return b
}

// onTail handles the response to a Tail.
func (w *writer) onTail(t *topic, r *Result) {
	w.inFlight = false
	if r.Err != nil {
		w.backOff(t)
		return
	}

	l := &r.Log
	before := w.tailPos
	readAgain := t.shard.now-w.tailReadAt < t.shard.cfg.Linger/4
	w.tailKnown = true
	w.tailNumber = 0
	w.storeID = l.ID
	w.oldest = l.Oldest
	w.tailReadAt = t.shard.now
	w.tailPos = home.Position{Epoch: home.Term{N: l.Newest, Node: l.ID}}

	if k := len(l.Entries); k > 0 {
		rec, _, err := decode(l.Entries[k-1].Data)
		if err != nil { // A newer hub wrote the entry, and only such a hub can continue the log.
			w.tailKnown = false
			w.backOff(t)
			return
		}

		w.tailNumber = l.Entries[k-1].Number
		w.tailPos = rec.Position

		// Other hubs have appended a few entries since a recent read. Following the topic is then
		// cheaper than reading its tail before each append.
		missed := rec.Offset - before.Offset
		if readAgain && rec.Epoch == before.Epoch && missed > 0 && missed <= maxMissed {
			t.followForWriter()
		}
	}
	w.advance(t)
}

// observe moves a known tail to a live entry, so that the next append does not conflict with it.
func (w *writer) observe(store string, number uint64, at home.Position) {
	if w.tailKnown && !w.inFlight && w.storeID == store && number > w.tailNumber {
		w.tailNumber = number
		w.tailPos = at
	}
}

// onAppend handles the response to an Append.
func (w *writer) onAppend(t *topic, r *Result) {
	w.inFlight = false
	switch {
	case errors.Is(r.Err, ErrMoved):
		w.tailKnown = false
		w.conflict(t)
	case r.Err != nil:
		w.single = true // the batch may have been stored
		w.backOff(t)
		return
	case r.Duplicate:
		var at home.Position // stays zero if the broker has kept only the ID
		if rec, _, err := decode(r.Entry.Data); err == nil {
			at = rec.Position
		}
		w.single = true
		w.finishHead(t.shard, home.Ack{At: at, Copies: t.shard.cfg.Copies, Repeat: true})
		w.passTurn(t) // Each duplicate takes a request, so a batch of them would hold up other hubs.
	default:
		w.tailNumber = r.Entry.Number
		w.single = false
		for range r.Count {
			w.tailPos.Offset++
			w.finishHead(t.shard, home.Ack{At: w.tailPos, Copies: t.shard.cfg.Copies})
		}
		w.passTurn(t)
		w.awaitBatch(t, r.Count)
	}
	w.advance(t)
}

// awaitBatch delays the next append briefly, until the callers of a finished batch have published
// again. Otherwise they would miss it, and each caller would get every other round trip.
func (w *writer) awaitBatch(t *topic, acked int) {
	began := w.lastRequest
	took := t.shard.now - began
	if acked < 2 || took < time.Millisecond || len(w.queue) >= batchEntries {
		return
	}

	w.batchTarget = min(len(w.queue)+acked, batchEntries)
	pause := Request{Kind: Pause, Topic: t.name, Delay: min(took/4, 2*time.Millisecond)}
	t.shard.request(pause, func(*Result) {
		if w.lastRequest == began {
			w.batchTarget = 0
			w.advance(t)
		}
	})
}

// backOff delays the next request after a failure, and lets other hubs write meanwhile.
func (w *writer) backOff(t *topic) {
	w.retryAt = t.shard.now + t.shard.cfg.Retry
	w.releaseTurn(t)
}

// tick resumes after a backoff. An idle writer forgets the tail after Config.Linger, because other
// hubs may have written.
func (w *writer) tick(t *topic) {
	if len(w.queue) == 0 && !w.inFlight && w.tailKnown && t.shard.now-w.lastRequest > t.shard.cfg.Linger {
		w.tailKnown = false
	}
	w.advance(t)
}
