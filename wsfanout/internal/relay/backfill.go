package relay

import (
	"slices"
	"time"

	"github.com/nines-go/nines/wsfanout/internal/hint"
	"github.com/nines-go/nines/wsfanout/internal/home"
	"github.com/nines-go/nines/wsfanout/internal/wire"
)

const (
	// backfillTTL is how long the ring may exceed Config.RingBytes, so that the clients of a backfill
	// can catch up at their own pace.
	backfillTTL = time.Minute
	// maxBackfillTries is how often a large log is requested within that time. It may be too long
	// to read before the timeout, and each try delays the topic's live entries.
	maxBackfillTries = 3
	// backfillTryInterval is the time within which tries count as one, so that a brief failure of
	// the broker causes no gap.
	backfillTryInterval = 5 * time.Second
)

// A backfill is a read of older records, for clients that start before the ring. The ring is only a
// cache, so such a client gets a gap only if the broker lacks the records too, or has too many.
type backfill struct {
	discarded uint64        // the broker has no record up to this offset
	lastRead  uint64        // the value of topic.readsStarted for the last backfill that got all it could
	serving   bool          // the ring is not trimmed until the waiting clients have their Answer
	room      int           // bytes that the ring may hold above Config.RingBytes
	tries     int           // backfills without a result, while other reads succeeded
	nextTry   time.Duration // when tries may grow again
	until     time.Duration // when room and tries are reset
}

// needsBackfill reports whether the broker may have records for a client that the ring lacks.
func (t *topic) needsBackfill(c *client) bool {
	b := &t.older
	pos := c.cursor.Pos
	// The ring may hold only the last record, so the size of the log is estimated.
	size := uint64(t.bytes/max(1, len(t.records))) * (t.last().Offset - b.discarded)
	if b.tries >= maxBackfillTries && size > uint64(t.shard.cfg.RingBytes/2) {
		return false
	}
	return t.base.Offset > b.discarded && c.firstRead > b.lastRead &&
		(pos.Offset < t.base.Offset || pos.Epoch != t.base.Epoch)
}

// backfillStart returns the offset from which to read for a client. That of its position is included,
// to verify it. If the ring has another record there, the client needs the whole log.
func (t *topic) backfillStart(pos home.Position) uint64 {
	if pos.Offset > t.base.Offset {
		return 0
	}
	return pos.Offset
}

// readFrom returns a request for count records from an offset on, or for all of them if count is 0.
// The broker may return more.
func (t *topic) readFrom(offset, count uint64) Request {
	a := Request{Kind: Read, Topic: t.name, Span: &hint.Span{From: offset, Count: count, Offset: offsetOf}}
	if t.shard.cfg.Sequenced {
		a.After = max(offset, 1) - 1
	}
	return a
}

// backfill requests the log from an offset on. No read may be in flight.
func (t *topic) backfill(from uint64) {
	b := &t.older
	b.until = t.shard.now + backfillTTL
	if t.lastGoodRead == t.readsStarted && t.shard.now >= b.nextTry {
		b.tries, b.nextTry = b.tries+1, t.shard.now+backfillTryInterval
	}
	t.startRead(t.readFrom(from, 0), func(l *Log) {
		b.tries = 0
		b.nextTry = 0
		if l.ID == t.storeID {
			discarded := b.discarded
			b.serving = true
			t.prepend(l.Entries)
			if t.base.Offset+1 == from {
				b.discarded = discarded // The broker may have more.
			} else {
				b.lastRead = t.readsStarted
			}
		}
		t.applyLog(l)
		// A client takes only a few records at a time. If it began before those that the ring can
		// keep, it would need another read for each part.
		if limit := t.maxBackfill(); t.bytes > limit {
			b.tries, b.lastRead = maxBackfillTries, t.lastGoodRead
			t.trim(func() bool { return t.bytes > limit })
		}
	})
}

// maxBackfill returns how many bytes of a read are used.
func (t *topic) maxBackfill() int { return max(t.freeBytes()/2, t.shard.cfg.RingBytes) }

// freeBytes returns the memory that other topics leave.
func (t *topic) freeBytes() int {
	return max(0, t.shard.cfg.NodeBytes-(int(t.shard.node.bytes.Load())-t.bytes))
}

// prepend extends the ring backward with the entries that lead up to it without a hole.
func (t *topic) prepend(entries []Entry) {
	var older []*home.Record
	var oldest home.Position
	// The epoch before a gap record is unknown until its predecessor has been read.
	anyEpoch := len(t.records) > 0 && t.records[0].Kind == wire.Gap
	for _, e := range slices.Backward(entries) {
		r, floor, err := t.decode(e)
		if err != nil || r.Offset == 0 {
			continue
		}
		oldest = r.Position
		if oldest == t.base || (anyEpoch && oldest.Offset == t.base.Offset) {
			older = append(older, r)
			t.base = home.Position{Epoch: r.Epoch, Offset: r.Offset - 1}
			anyEpoch = r.Kind == wire.Gap
			t.floor = floor
			t.firstNumber = e.Number
		}
	}
	t.older.discarded = t.base.Offset
	if oldest.Epoch == t.base.Epoch && oldest.Offset > t.base.Offset { // The ring has more than the broker.
		t.older.discarded = oldest.Offset - 1
	}
	slices.Reverse(older)
	newer := t.records
	t.reset()
	t.shard.stats.Appended -= uint64(len(newer))
	t.append(append(older, newer...))
}

// endBackfill trims the ring once the clients of a backfill have been served. The ring may keep up to
// half of the memory that other topics leave.
func (t *topic) endBackfill() {
	if s := t.shard; t.older.serving {
		free := t.freeBytes()
		keep := min(t.bytes, free/2)
		t.older.serving = false
		t.older.room = keep
		t.trim(func() bool { return t.bytes > max(keep, min(free, s.cfg.RingBytes)) })
	}
}
