package relay

import (
	"slices"
	"time"

	"github.com/nines-go/nines/wsfanout/internal/home"
	"github.com/nines-go/nines/wsfanout/internal/wire"
)

// open has the broker deliver, and reads the log afterwards: nothing falls between the two.
func (t *topic) open() {
	t.feed = opening
	t.n.ask(Ask{Kind: Open, Topic: t.name}, func(r *Result) {
		if r.Err != nil {
			t.feed = closed
			t.later()
			return
		}
		t.feed = open
		t.read()
	})
}

func (t *topic) later() {
	t.retry = t.n.now + t.n.cfg.Retry
	t.wake()
}

// read requests the entries that follow the ring. The first read requests only the last entry,
// which is all that a new or up-to-date client needs.
func (t *topic) read() {
	if t.known {
		t.request(Ask{Kind: Read, Topic: t.name, After: t.number}, t.take)
		return
	}
	t.request(Ask{Kind: Tail, Topic: t.name}, func(l *Log) {
		t.take(l)
		t.partial = t.base.Offset > 0
	})
}

// backfill requests the whole log for a client that resumes from before the ring.
func (t *topic) backfill() {
	t.request(Ask{Kind: Read, Topic: t.name}, func(l *Log) {
		if t.partial && l.ID == t.log {
			t.prepend(l.Entries)
		}
		t.partial = false
		t.take(l)
	})
}

// prepend extends the ring backward with the entries that lead up to it without a hole.
func (t *topic) prepend(entries []Entry) {
	var older []*home.Record
	for _, e := range slices.Backward(entries) {
		r, floor, err := decode(e.Data)
		if err != nil || r.Offset == 0 || r.Position != t.base {
			continue
		}
		older = append(older, r)
		t.base.Offset--
		t.floor, t.born = floor, e.Number
	}
	slices.Reverse(older)
	newer := t.recs
	t.reset()
	t.n.stats.Appended -= uint64(len(newer))
	t.append(append(older, newer...))
}

// request runs one read at a time and holds back live entries until apply has seen its result.
func (t *topic) request(a Ask, apply func(*Log)) {
	if t.reading || t.feed != open {
		return
	}
	t.reading, t.retry = true, 0
	t.reads++
	t.n.stats.Asked++
	t.n.ask(a, func(r *Result) {
		t.reading = false
		if t.feed != open {
			return
		}
		if r.Err != nil {
			t.later()
			return
		}
		t.done = t.reads
		apply(&r.Log)
		early := t.early
		t.early = nil
		for i, e := range early {
			if t.reading { // again: the rest has to wait
				t.early = append(t.early, early[i:]...)
				break
			}
			t.live(e)
		}
		t.serve()
		if !t.reading && t.number < t.seen && r.Log.Oldest <= t.seen {
			t.later() // heard of and not read yet
		}
	})
}

// take goes on with what was read.
func (t *topic) take(l *Log) {
	if t.known && l.ID != t.log {
		// The broker's store was made anew, and what was read is behind a number of the former one.
		t.number, t.seen, t.log, t.lost = 0, 0, l.ID, true
		t.read()
		return
	}
	var recs []*home.Record
	var floor, born uint64 // of the first of recs
	for _, e := range l.Entries {
		if e.Number <= t.number {
			continue
		}
		t.number = e.Number
		r, f, err := decode(e.Data)
		if err != nil {
			continue // of a newer version: what comes after it does not follow, and that is told
		}
		if len(recs) > 0 && !follows(recs[len(recs)-1].Position, r) {
			recs = nil // the broker has forgotten what was between
		}
		if len(recs) == 0 {
			floor, born = f, e.Number
		}
		recs = append(recs, r)
	}
	switch {
	case t.known && !t.lost && len(recs) == 0 && t.last().Offset > 0:
		return
	case t.known && !t.lost && len(recs) == 0 && t.base.Epoch.N+1 >= l.Oldest:
		t.base.Epoch.N, t.floor = l.Newest, l.Oldest // still nothing
		return
	case t.known && !t.lost && len(recs) > 0 && t.next(recs[0], floor, born):
		t.append(recs)
		t.deliver(recs, nil)
		return
	}
	from := t.last()
	first := !t.known
	t.reset()
	t.known, t.lost, t.log, t.partial, t.muted = true, false, l.ID, false, nil
	t.base, t.floor = home.Position{Epoch: home.Term{N: l.Newest, Node: l.ID}}, l.Oldest
	if len(recs) > 0 {
		t.base, t.floor, t.born = home.Position{Epoch: recs[0].Epoch, Offset: recs[0].Offset - 1}, floor, born
	}
	start := t.base
	t.append(recs)
	if !first {
		t.n.stats.Gaps++
		t.deliver(recs, &home.Gap{Reason: reason(from, start), From: from, Start: start})
	}
}

// reason says why a client that stood at one position has to go on at another.
func reason(from, to home.Position) string {
	if from.Epoch == to.Epoch || from.Offset == 0 {
		return home.ReasonRing
	}
	return home.ReasonEpoch
}

func follows(at home.Position, r *home.Record) bool {
	return r.Epoch == at.Epoch && r.Offset == at.Offset+1
}

// next reports whether a record follows what is here, and begins the log if it is the first.
func (t *topic) next(r *home.Record, floor, number uint64) bool {
	if t.last().Offset > 0 {
		return follows(t.last(), r)
	}
	if r.Offset != 1 || r.Epoch.Node != t.log || t.base.Epoch.N+1 < floor || number <= t.base.Epoch.N {
		return false
	}
	t.floor, t.born = floor, number
	return true
}

// Entry takes a new entry that the broker delivers.
func (n *Node) Entry(now time.Duration, name string, e Entry) {
	n.begin(now)
	t := n.topics[name]
	if t == nil || t.feed == closed {
		return
	}
	if e.Number == 0 {
		if r, _, err := decode(e.Data); err == nil && r.Kind == wire.Ephemeral {
			t.deliver([]*home.Record{r}, nil)
		}
		return
	}
	t.live(e)
}

// Doubt says that entries of the topic may not have been delivered.
func (n *Node) Doubt(now time.Duration, name string) {
	n.begin(now)
	if t := n.topics[name]; t != nil {
		t.doubt()
	}
}

func (t *topic) doubt() {
	if t.reading {
		t.later() // what is read now may be older
		return
	}
	t.read()
}

func (t *topic) live(e Entry) {
	t.seen = max(t.seen, e.Number)
	switch {
	case t.reading || !t.known:
		if len(t.early) < earlyMost {
			t.early = append(t.early, e)
		}
		return
	}
	r, floor, err := decode(e.Data)
	switch {
	case e.Number <= t.number && err == nil && r.Epoch == t.last().Epoch && r.Offset <= t.last().Offset:
		return
	case e.Number <= t.number || err != nil || !t.next(r, floor, e.Number): // a hole, or another store
		t.read()
		return
	}
	t.number = e.Number
	t.append([]*home.Record{r})
	t.deliver([]*home.Record{r}, nil)
}
