package relay

import (
	"slices"
	"time"

	"github.com/nines-go/nines/wsfanout/internal/hint"
	"github.com/nines-go/nines/wsfanout/internal/home"
	"github.com/nines-go/nines/wsfanout/internal/wire"
)

const (
	// backfillTTL is how long after a backfill the ring may exceed Config.RingBytes, so that the
	// clients of the backfill can catch up at their own pace.
	backfillTTL = time.Minute
	// maxBackfillTries is how often a large log is requested within backfillTTL. The log may be too
	// long to read before the timeout, and each try delays the topic's live entries.
	maxBackfillTries = 3
	// backfillTryInterval is the time within which tries count as one, so that a brief failure of
	// the broker causes no gap.
	backfillTryInterval = 5 * time.Second
)

// A backfill is a topic's state for reading older records, on behalf of clients that start before
// the ring. The ring is only a cache, so such a client gets a gap only if the broker lacks the
// records too, or has too many.
type backfill struct {
	// discarded is the offset up to which the broker is known to have no record.
	discarded uint64

	// lastRead is the value of topic.readsStarted for the last backfill that got all it could.
	// Another backfill cannot help the clients that attached before that one started.
	lastRead uint64

	// serving suspends the trimming of the ring, from the arrival of the older records until the
	// waiting clients have their Answer.
	serving bool

	// extraBytes is how much the ring may hold above Config.RingBytes afterwards.
	extraBytes int

	// tries counts the backfills since the last one that had a result. A backfill counts only if
	// the read before it succeeded, so an outage of the broker does not use up the tries.
	tries int

	nextTry time.Duration // when tries may grow again
	until   time.Duration // when extraBytes and tries are reset
}

// needsBackfill reports whether the broker may have records for a client that the ring lacks.
func (t *topic) needsBackfill(c *client) bool {
	b := &t.older
	pos := c.cursor.Pos

	// The tries are limited only for a large log. The ring may hold only the last record, so the
	// size of the log is estimated from the ring's average.
	size := uint64(t.bytes/max(1, len(t.records))) * (t.last().Offset - b.discarded)
	if b.tries >= maxBackfillTries && size > uint64(t.shard.cfg.RingBytes/2) {
		return false
	}

	brokerMayHaveMore := t.base.Offset > b.discarded
	notReadForClient := c.firstRead > b.lastRead
	mayBeBeforeRing := pos.Offset < t.base.Offset || pos.Epoch != t.base.Epoch
	return brokerMayHaveMore && notReadForClient && mayBeBeforeRing
}

// backfillStart returns the offset from which to read for a client. The record at the client's
// position is included, to verify the position. A position after the base does not match the ring's
// record at its offset, and such a client needs the whole log.
func (t *topic) backfillStart(pos home.Position) uint64 {
	if pos.Offset > t.base.Offset {
		return 0
	}
	return pos.Offset
}

// readFrom returns a request for count records from an offset on, or for all of them if count is 0.
// The broker may return more.
func (t *topic) readFrom(offset, count uint64) Request {
	req := Request{Kind: Read, Topic: t.name, Span: &hint.Span{From: offset, Count: count, Offset: offsetOf}}
	if t.shard.cfg.Sequenced {
		req.After = max(offset, 1) - 1
	}
	return req
}

// backfill requests the log from an offset on. No read may be in flight.
func (t *topic) backfill(from uint64) {
	b := &t.older
	b.until = t.shard.now + backfillTTL
	if t.lastGoodRead == t.readsStarted && t.shard.now >= b.nextTry {
		b.tries = b.tries + 1
		b.nextTry = t.shard.now + backfillTryInterval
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
		// keep, it would need another read for each part. A log that is too large is therefore cut
		// here, and its tries are used up.
		if limit := t.maxBackfill(); t.bytes > limit {
			b.tries = maxBackfillTries
			b.lastRead = t.lastGoodRead
			t.trim(func() bool { return t.bytes > limit })
		}
	})
}

// maxBackfill returns how many bytes of a read are used.
func (t *topic) maxBackfill() int { return max(t.freeBytes()/2, t.shard.cfg.RingBytes) }

// freeBytes returns the memory that other topics leave.
func (t *topic) freeBytes() int {
	return max(0, t.shard.cfg.budget()-(int(t.shard.node.bytes.Load())-t.bytes))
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

	// The entries were collected newest first.
	slices.Reverse(older)
	newer := t.records
	t.reset()

	// The records that the ring already had are appended again, and must not count twice.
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
		t.older.extraBytes = keep
		t.trim(func() bool { return t.bytes > max(keep, min(free, s.cfg.RingBytes)) })
	}
}
