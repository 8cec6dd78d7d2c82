package relay

import (
	"bytes"
	"slices"
	"time"

	"github.com/nines-go/nines/wsfanout/internal/hint"
	"github.com/nines-go/nines/wsfanout/internal/home"
	"github.com/nines-go/nines/wsfanout/internal/wire"
)

// With Config.Sequenced, the broker assigns positions, so a writer needs neither the tail nor a
// ticket. An entry's number is its offset, and the broker puts its epoch before the hub's data:
//
//	epoch sequencedMark text(ID) data
//
// An entry that is only an epoch is a gap record. It begins an epoch in a log that has survived a
// failover, possibly without its newest entries.

const sequencedMark = 0xff // never part of UTF-8

// These are how long the broker must remember an ID that the program has chosen, and one that the
// hub has generated.
const (
	chosenIDTTL    = 5 * time.Minute
	generatedIDTTL = time.Minute // Only the writer repeats such an ID, until Config.Uncertain.
)

// decode decodes a stored entry of the topic.
func (t *topic) decode(e Entry) (r *home.Record, floor uint64, err error) {
	if !t.shard.cfg.Sequenced {
		return decode(e.Data)
	}
	r, err = decodeSequenced(e, t.storeID)
	return r, 0, err
}

// decodeSequenced decodes an entry. It allocates no epoch if that equals likely.
func decodeSequenced(e Entry, likely string) (*home.Record, error) {
	epoch, rest, isMessage := bytes.Cut(e.Data, []byte{sequencedMark})
	if len(epoch) == 0 || epoch[0] == version || e.Number == 0 {
		return nil, errEntry
	}

	if string(epoch) != likely {
		likely = string(epoch)
	}
	r := &home.Record{Kind: wire.Data, Position: home.Position{Epoch: home.Term{Node: likely}, Offset: e.Number}}
	if !isMessage {
		r.Kind = wire.Gap
		r.ID = likely
		r.Data = []byte(home.ReasonUnverified)
		return r, nil
	}

	d := decoder{b: rest}
	r.ID = d.text()
	if d.bad {
		return nil, errEntry
	}
	r.Data = d.b
	return r, nil
}

// appendSequenced appends the head of the queue. After a failure it is sent again, and the broker
// recognizes the IDs.
func (w *writer) appendSequenced(t *topic) {
	b := Batch{IDTTL: generatedIDTTL}
	size := 0
	keep := w.queue[0].Keep
	b.Limits = hint.Limits{Age: time.Duration(keep.Millis) * time.Millisecond, Bytes: int(keep.Bytes)}

	for i, p := range w.queue {
		size += len(p.Data)
		if i == batchEntries || (i > 0 && size > batchBytes) {
			break
		}
		if !p.Generated {
			b.IDTTL = chosenIDTTL
		}
		data := append(make([]byte, 0, 3+len(p.ID)+len(p.Data)), sequencedMark)
		b.IDs = append(b.IDs, p.ID)
		b.Data = append(b.Data, append(appendText(data, p.ID), p.Data...))
	}

	// tailKnown only keeps the topic for Config.Linger, which saves creating it again.
	w.inFlight = true
	w.tailKnown = true
	w.lastRequest = t.shard.now
	t.shard.request(Request{Kind: Append, Topic: t.name, Batch: b}, func(r *Result) {
		w.inFlight = false
		if r.Err != nil {
			w.backOff(t)
			return
		}
		for i, at := range r.Positions {
			w.finishHead(t.shard, home.Ack{At: at, Copies: t.shard.cfg.Copies, Repeat: r.Repeats[i]})
		}
		w.advance(t)
	})
}

// countPassed returns how many of recs a reader at a position has passed. If the log has lost that
// position, they include the gap record that took its place.
func countPassed(recs []*home.Record, at home.Position) int {
	for i, r := range slices.Backward(recs) {
		if r.Position == at {
			return i + 1
		} else if r.Epoch == at.Epoch && r.Offset < at.Offset && i+1 < len(recs) {
			return i + 2
		}
	}
	return 0
}

// rejoin continues the ring in a log that has survived a failover, given its newest records. It
// returns false if the two have nothing in common.
func (t *topic) rejoin(recs []*home.Record) bool {
	from := t.last()
	n := countPassed(recs, from)
	if n == 0 {
		return false
	}

	var gap *home.Gap
	if start := recs[n-1].Position; start != from {
		t.reset()
		t.base = start
		t.older.discarded = 0
		t.shard.stats.Gaps++
		gap = &home.Gap{Reason: home.ReasonFork, From: from, Start: start}
	}

	t.storeReplaced = false
	t.append(recs[n:])
	t.deliver(recs[n:], gap)
	return true
}
