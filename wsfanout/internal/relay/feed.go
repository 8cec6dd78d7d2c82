package relay

import (
	"time"

	"github.com/nines-go/nines/wsfanout/internal/hint"
	"github.com/nines-go/nines/wsfanout/internal/home"
	"github.com/nines-go/nines/wsfanout/internal/wire"
)

// A topic's feed keeps its ring in step with the broker's log:
//
//	           first client             Open succeeds
//	feedClosed ------------> feedOpening ------------> feedOpen
//
// A failed Open returns to feedClosed and is retried. An open feed closes Config.Linger after its
// last client has left. While it is open, it is either reading the log or applying live entries.
// Live delivery may lose or repeat entries, so the feed reads after opening, at a hole, after a
// pause or a reported loss, and for a client whose position is not in the ring.
//
// Invariants:
//
//   - At most one read is in flight, and no live entry is applied meanwhile.
//   - The ring has no hole: its records run from base to the end. Only a gap record begins
//     another epoch.
//   - Joined clients get every record that is appended to the end of the ring. If the ring
//     restarts, they get a gap first.
//   - Only the result of a read can restart the ring. A live entry that does not fit starts a read.

// openFeed subscribes at the broker first and reads the log afterwards, so that no entry is missed
// in between.
func (t *topic) openFeed() {
	t.feed = feedOpening
	t.shard.request(Request{Kind: Open, Topic: t.name}, func(r *Result) {
		if r.Err != nil {
			t.feed = feedClosed
			t.retryLater()
			return
		}
		t.feed = feedOpen
		t.limits = r.Limits
		t.read()
	})
}

// followForWriter opens the feed of a topic without clients for Config.Linger, so that the writer
// sees the entries of other hubs. Until a client attaches, the ring keeps only the newest record.
func (t *topic) followForWriter() {
	if t.feed == feedClosed && len(t.clients) == 0 {
		t.closeAt = t.shard.now + t.shard.cfg.Linger
		t.writerOnly = true
		t.openFeed()
	}
}

// retryLater makes tick open the feed or read the log after Config.Retry.
func (t *topic) retryLater() {
	t.retryAt = t.shard.now + t.shard.cfg.Retry
	t.scheduleTicks()
}

// maxFirstRead is how many missed entries the first read may return. More need a backfill.
const maxFirstRead = 16

// read requests the entries that follow the ring. The first read requests only the last entry,
// which is all that a new or up-to-date client needs, or the few that the first client has missed.
func (t *topic) read() {
	if t.loaded {
		t.startRead(Request{Kind: Read, Topic: t.name, After: t.lastNumber}, t.applyLog)
		return
	}

	span := new(hint.Span)
	if len(t.waiting) > 0 {
		if c := &t.clients[t.waiting[0]].cursor; !c.IsZero() {
			span.From = c.Pos.Offset + 1
			span.Count = maxFirstRead
		}
	}

	t.startRead(Request{Kind: Tail, Topic: t.name, Span: span}, func(l *Log) {
		t.takesSpans = span.Taken
		if !t.takesSpans {
			t.limits = hint.Limits{}
		}
		t.applyLog(l)

		// applyLog takes the start of a new ring for the start of the log, but this read has
		// requested only the end.
		t.older.discarded = 0
	})
}

// startRead starts a read unless one is in flight. Live entries are buffered until apply has
// handled the result.
func (t *topic) startRead(req Request, apply func(*Log)) {
	if t.reading || t.feed != feedOpen {
		return
	}

	t.reading = true
	t.retryAt = 0
	if t.shard.cfg.Sequenced {
		// The read covers the live entries so far, which may be of a lost log.
		t.highestNumber = 0
		t.buffered = nil
	}

	t.readsStarted++
	t.shard.stats.Requests++
	t.shard.request(req, func(r *Result) {
		t.reading = false
		if t.feed != feedOpen {
			return
		}
		if r.Err != nil {
			t.retryLater()
			return
		}

		t.lastGoodRead = t.readsStarted
		apply(&r.Log)

		// If the program has limited the topic, the ring must not serve what the broker has
		// discarded.
		if t.limits != (hint.Limits{}) && !t.storeReplaced {
			t.trim(func() bool { return t.records[0].Offset < r.Log.Oldest })
		}

		buffered := t.buffered
		t.buffered = nil
		for i, e := range buffered {
			if t.reading { // another read has started, so the rest stays buffered
				if !t.shard.cfg.Sequenced {
					t.buffered = append(t.buffered, buffered[i:]...)
				}
				break
			}
			t.applyLive(e)
		}

		t.serve()
		t.endBackfill()

		if !t.reading && t.lastNumber < t.highestNumber && r.Log.Oldest <= t.highestNumber {
			t.retryLater() // a live entry was seen that the read did not include
		}
	})
}

// applyLog appends the result of a read to the ring and delivers it. If the records do not follow
// the ring, it restarts the ring and reports a gap.
func (t *topic) applyLog(l *Log) {
	if t.loaded && l.ID != t.storeID {
		// The store was replaced, and the read used an entry number of the old one. Read again from
		// the start or, if the log may have survived, from the last entry that it can share with the ring.
		after := uint64(0)
		if t.shard.cfg.Sequenced {
			after = max(2, min(t.lastNumber+1, l.Newest)) - 2
		}
		t.lastNumber = after
		t.highestNumber = 0
		t.storeID = l.ID
		t.storeReplaced = true
		t.read()
		return
	}

	partial := t.lastNumber > 0
	run := t.decodeNew(l.Entries)
	if !t.loaded || !t.continueRing(l, run, partial) {
		t.restartRing(l, run)
	}
}

// A recordRun is a sequence of records without a hole.
type recordRun struct {
	records     []*home.Record
	floor       uint64 // from the entry of records[0]
	firstNumber uint64 // the number of that entry
}

// decodeNew advances t.lastNumber past the entries, and returns the last run of the new ones.
func (t *topic) decodeNew(entries []Entry) recordRun {
	var recs []*home.Record
	var floor, firstNumber uint64 // of recs[0]
	for _, e := range entries {
		if e.Number <= t.lastNumber {
			continue
		}

		t.lastNumber = e.Number
		r, f, err := t.decode(e)
		if err != nil {
			// The entry is from a newer hub. Skipping it leaves a hole, which is reported as a gap.
			continue
		}

		if len(recs) > 0 && !follows(recs[len(recs)-1].Position, r) {
			recs = nil // the broker has discarded the records in between
		}
		if len(recs) == 0 {
			floor = f
			firstNumber = e.Number
		}
		recs = append(recs, r)
	}

	return recordRun{records: recs, floor: floor, firstNumber: firstNumber}
}

// continueRing applies the result of a read to a loaded ring, or starts another read. It returns
// false if the ring must restart instead. partial says that the read began within the log.
func (t *topic) continueRing(l *Log, run recordRun, partial bool) bool {
	recs := run.records
	if t.storeReplaced {
		if t.shard.cfg.Sequenced && t.rejoin(recs) {
			return true
		}
		if partial {
			// The read has skipped the start of the new store's log, which is needed after all.
			t.lastNumber = 0
			t.read()
			return true
		}
		return false
	}

	switch {
	case len(recs) == 0 && t.last().Offset > 0:
		// There is nothing new.
		return true
	case len(recs) == 0 && t.base.Epoch.N+1 >= l.Oldest:
		// The topic is still empty. The broker has discarded nothing that is newer than the
		// position, so no log can have come and gone, and the position moves to the present.
		t.base.Epoch.N = l.Newest
		t.floor = l.Oldest
		return true
	case len(recs) > 0 && t.acceptNext(recs[0], run.floor, run.firstNumber):
		t.append(recs)
		t.deliver(recs, nil)
		return true
	}
	return false
}

// restartRing replaces the ring with the result of a read. If the ring was loaded, its clients get a
// gap.
func (t *topic) restartRing(l *Log, run recordRun) {
	recs := run.records
	from := t.last()
	first := !t.loaded
	t.reset()
	t.loaded = true
	t.storeReplaced = false
	t.storeID = l.ID
	t.muted = nil

	t.base = home.Position{Epoch: home.Term{N: l.Newest, Node: l.ID}}
	t.floor = l.Oldest
	if len(recs) > 0 {
		t.base = home.Position{Epoch: recs[0].Epoch, Offset: recs[0].Offset - 1}
		t.floor = run.floor
		t.firstNumber = run.firstNumber
	}

	start := t.base
	t.older.discarded = start.Offset
	t.append(recs)

	if !first {
		t.shard.stats.Gaps++
		t.deliver(recs, &home.Gap{Reason: gapReason(from, start), From: from, Start: start})
	}
}

// gapReason returns the reason for a gap between two positions.
func gapReason(from, to home.Position) string {
	if from.Epoch == to.Epoch || from.Offset == 0 {
		return home.ReasonRing
	}
	return home.ReasonEpoch
}

// follows reports whether r is the record directly after a position.
func follows(at home.Position, r *home.Record) bool {
	return (r.Epoch == at.Epoch || r.Kind == wire.Gap) && r.Offset == at.Offset+1
}

// acceptNext reports whether a record follows the ring. If it is the log's first record, acceptNext
// also stores the log's floor and first number.
func (t *topic) acceptNext(r *home.Record, floor, number uint64) bool {
	if t.last().Offset > 0 {
		return follows(t.last(), r)
	}

	// The ring is that of an empty topic, so r must begin a log of the same store, after the ring's
	// position. If that position is before the floor, another log may have been discarded in
	// between.
	if r.Offset != 1 || r.Epoch.Node != t.storeID || t.base.Epoch.N+1 < floor || number <= t.base.Epoch.N {
		return false
	}

	t.floor = floor
	t.firstNumber = number
	return true
}

// Entry handles a new entry that the broker has delivered.
func (s *Shard) Entry(now time.Duration, name string, e Entry) {
	s.advanceClock(now)
	t := s.topics[name]
	if t == nil || t.feed == feedClosed {
		return
	}

	// An ephemeral message is not in the log, so it bypasses the ring.
	if e.Number == 0 {
		if r, _, err := decode(e.Data); err == nil && r.Kind == wire.Ephemeral {
			t.deliver([]*home.Record{r}, nil)
		}
		return
	}

	t.applyLive(e)
}

// ReportLoss reports that the broker may have failed to deliver entries of a topic, which is then
// read again.
func (s *Shard) ReportLoss(now time.Duration, name string) {
	s.advanceClock(now)
	if t := s.topics[name]; t != nil {
		t.recheck()
	}
}

// recheck reads the log because live entries may have been lost.
func (t *topic) recheck() {
	if t.reading {
		t.retryLater() // the read in flight may have started before the loss
		return
	}
	t.read()
}

// applyLive delivers a live entry that follows the ring and ignores a duplicate. For any other
// entry it reads the log.
func (t *topic) applyLive(e Entry) {
	t.highestNumber = max(t.highestNumber, e.Number)
	if t.reading || !t.loaded {
		if len(t.buffered) < maxBuffered {
			t.buffered = append(t.buffered, e)
		}
		return
	}

	r, floor, err := t.decode(e)
	isNew := e.Number > t.lastNumber
	if !isNew && err == nil && r.Epoch == t.last().Epoch && r.Offset <= t.last().Offset {
		return // The entry is a duplicate.
	}

	isNewMessage := isNew && err == nil && r.Kind != wire.Gap
	if !isNewMessage || t.storeReplaced || !t.acceptNext(r, floor, e.Number) {
		// There is a hole, or the entry is from another store.
		t.read()
		return
	}

	t.lastNumber = e.Number
	t.writer.observe(t.storeID, e.Number, r.Position)
	t.append([]*home.Record{r})
	t.deliver([]*home.Record{r}, nil)
}
