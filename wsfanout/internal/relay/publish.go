package relay

import (
	"errors"
	"time"

	"github.com/nines-go/nines/wsfanout/internal/home"
)

// A publish is a message that the broker has not acknowledged.
type publish struct {
	handle home.Handle
	home.Publish
	since time.Duration
	gone  bool // nobody waits any more
}

// Limits of one append. NATS accepts batches of up to 1,000 messages.
const (
	batchEntries = 500
	batchBytes   = 512 << 10
)

// A writer appends a topic's messages. Each entry contains its offset, so only one append is in
// flight at a time; the messages that are queued meanwhile form the next batch.
type writer struct {
	queue   []*publish
	asked   bool          // the first of queue, or the tail, is under way
	retry   time.Duration // when to go on after a failure
	used    time.Duration // last
	single  bool          // the next message is probably a duplicate, which would fail a batch
	awaited int           // queue length that ends a pause after a batch; 0 if there is none
	turn    turn

	// The tail, when it is known.
	known  bool
	number uint64 // of the last entry; 0: there is none
	at     home.Position
	log    string
	oldest uint64        // of the broker's entries, when the log was empty
	since  time.Duration // when that was
}

func (w *writer) busy() bool { return len(w.queue) > 0 || w.asked || w.known }

// Publish queues a message. Its Ack follows; that of an ephemeral one at once.
func (n *Node) Publish(now time.Duration, p home.Publish) (home.Handle, error) {
	n.begin(now)
	n.handles++
	h := n.handles
	if p.Ephemeral {
		r := home.Record{ID: p.ID, Data: p.Data}
		n.ask(Ask{Kind: Send, Topic: p.Topic, Data: encode(&r, 0)}, nil)
		n.out.Acks = append(n.out.Acks, home.Ack{Handle: h, Topic: p.Topic, ID: p.ID, Copies: 1})
		return h, nil
	}
	n.listen()
	t := n.topicOf(p.Topic)
	b := &publish{handle: h, Publish: p, since: n.now}
	n.byHandle[h] = b
	t.writer.queue = append(t.writer.queue, b)
	t.wake()
	t.writer.next(t)
	return h, nil
}

// Cancel forgets a publish. If it is under way it may still appear.
func (n *Node) Cancel(h home.Handle) {
	if b := n.byHandle[h]; b != nil {
		b.gone = true
		delete(n.byHandle, h)
	}
}

// end acknowledges the first of the queue.
func (w *writer) end(n *Node, a home.Ack) {
	b := w.queue[0]
	w.queue[0] = nil
	if w.queue = w.queue[1:]; len(w.queue) == 0 {
		w.queue = nil
	}
	if b.gone {
		return
	}
	delete(n.byHandle, b.handle)
	a.Handle, a.Topic, a.ID = b.handle, b.Topic, b.ID
	n.out.Acks = append(n.out.Acks, a)
}

// next appends the head of the queue, or requests the tail that it has to follow.
func (w *writer) next(t *topic) {
	n := t.n
	if w.asked {
		return
	}
	for len(w.queue) > 0 && (w.queue[0].gone || n.now-w.queue[0].since >= n.cfg.Uncertain) {
		w.end(n, home.Ack{Err: home.ErrUncertain})
	}
	if len(w.queue) == 0 || w.retry > n.now {
		w.release(t)
		return
	}
	if len(w.queue) < w.awaited || !w.hasTurn(t) {
		return
	}
	if w.number == 0 && n.now-w.since > n.cfg.Retry {
		w.known = false // another log may have begun since, and be forgotten already
	}
	w.asked, w.used, w.awaited = true, n.now, 0
	if !w.known {
		n.ask(Ask{Kind: Tail, Topic: t.name, Urgent: true}, func(r *Result) { w.tail(t, r) })
		return
	}
	a := Ask{Kind: Append, Topic: t.name, Log: w.log, After: w.number, Batch: w.batch()}
	n.ask(a, func(r *Result) { w.appended(t, r) })
}

// batch encodes the head of the queue as the entries that follow the tail.
func (w *writer) batch() (b Batch) {
	at, size := w.at, 0
	for i, p := range w.queue {
		size += len(p.Data)
		if i > 0 && (w.single || i == batchEntries || size > batchBytes) {
			break
		}
		floor := uint64(0)
		if at.Offset++; at.Offset == 1 {
			floor = w.oldest
		}
		b.IDs = append(b.IDs, p.ID)
		b.Data = append(b.Data, encode(&home.Record{Position: at, ID: p.ID, Data: p.Data}, floor))
	}
	return b
}

func (w *writer) tail(t *topic, r *Result) {
	w.asked = false
	if r.Err != nil {
		w.later(t)
		return
	}
	l := &r.Log
	w.known, w.number, w.log, w.oldest, w.since = true, 0, l.ID, l.Oldest, t.n.now
	w.at = home.Position{Epoch: home.Term{N: l.Newest, Node: l.ID}}
	if k := len(l.Entries); k > 0 {
		rec, _, err := decode(l.Entries[k-1].Data)
		if err != nil { // of a newer version, which knows how to go on
			w.known = false
			w.later(t)
			return
		}
		w.number, w.at = l.Entries[k-1].Number, rec.Position
	}
	w.next(t)
}

func (w *writer) appended(t *topic, r *Result) {
	w.asked = false
	switch {
	case errors.Is(r.Err, ErrMoved):
		w.known = false
		w.conflict(t)
	case r.Err != nil:
		w.single = true // the batch may have been stored
		w.later(t)
		return
	case r.Again:
		var at home.Position // stays zero if the broker has kept only the ID
		if rec, _, err := decode(r.Entry.Data); err == nil {
			at = rec.Position
		}
		w.single = true
		w.end(t.n, home.Ack{At: at, Copies: t.n.cfg.Copies})
	default:
		w.number, w.single = r.Entry.Number, false
		for range r.Count {
			w.at.Offset++
			w.end(t.n, home.Ack{At: w.at, Copies: t.n.cfg.Copies})
		}
		w.pass(t)
		w.gather(t, r.Count)
	}
	w.next(t)
}

// gather delays the next append briefly, until the callers of a finished batch have published
// again. Otherwise they would miss it, and each caller would get every other round trip.
func (w *writer) gather(t *topic, acked int) {
	began := w.used
	took := t.n.now - began
	if acked < 2 || took < time.Millisecond || len(w.queue) >= batchEntries {
		return
	}
	w.awaited = min(len(w.queue)+acked, batchEntries)
	t.n.ask(Ask{Kind: Pause, Delay: min(took/4, 2*time.Millisecond)}, func(*Result) {
		if w.used == began {
			w.awaited = 0
			w.next(t)
		}
	})
}

// later backs off after a failure, and lets other hubs write meanwhile.
func (w *writer) later(t *topic) {
	w.retry = t.n.now + t.n.cfg.Retry
	w.release(t)
}

// tick goes on after failures, and forgets the tail after a while: others may have written.
func (w *writer) tick(t *topic) {
	if len(w.queue) == 0 && !w.asked && w.known && t.n.now-w.used > t.n.cfg.Linger {
		w.known = false
	}
	w.next(t)
}
