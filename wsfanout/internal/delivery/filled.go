package delivery

import (
	"hash/maphash"
	"time"

	"github.com/nines-go/nines/wsfanout/internal/follow"
	"github.com/nines-go/nines/wsfanout/internal/frame"
	"github.com/nines-go/nines/wsfanout/internal/wire"
)

const (
	// maxFilled bounds the filled messages that a subscription remembers across a gap. Those that
	// the log has lost would otherwise accumulate.
	maxFilled = 4096
	// publishDelay is how long after its commit a row is expected to be published.
	publishDelay = 30 * time.Second
)

var filledSeed = maphash.MakeSeed()

// A filledSet holds the messages that filled a subscription's gaps, so that the log does not
// deliver them again. An ID alone does not identify a message, because it can be used again, and
// neither does the data, which FillGap may encode differently.
//
// A record that the fill can have read is a repeat if it has a filled ID. Of the later records,
// only the first with that ID can be one; see [filledMessage.matches].
type filledSet struct {
	upTo  map[string]uint64 // by ID, the highest offset of a record that the fill can have read
	end   uint64            // the highest of those offsets
	later map[string]filledMessage
	at    time.Time // when the latest fill ended
}

// A filledMessage is what a filledSet remembers of a message besides its ID.
type filledMessage struct {
	at  time.Time
	sum uint64         // a hash of the data
	pos frame.Position // if set, the message was published before the fill read it
}

// matches reports whether a later record with the message's ID is that message. It is if it has the
// same position, if it publishes a row that the fill has just read, or if it is a retry with the
// same data.
func (m filledMessage) matches(rec *wire.Record) bool {
	age := time.Since(m.at)
	samePosition := m.pos.Offset == rec.Offset && m.pos.Epoch == rec.Epoch.String()
	if samePosition || (m.pos.Epoch == "" && age < publishDelay) {
		return true
	}

	env, err := DecodeEnvelope(rec.Data)
	return err == nil && age < follow.RepeatWindow && maphash.Bytes(filledSeed, env.Data) == m.sum
}

// add records the messages of a fill, during which the log grew from offset before to after.
func (f *filledSet) add(messages []Message, before, after uint64) {
	if f.later == nil || len(f.later) > maxFilled {
		f.later = map[string]filledMessage{}
	}
	if f.upTo == nil || len(f.upTo) > maxFilled {
		f.upTo = map[string]uint64{}
		f.end = 0
	}

	f.at = time.Now()
	for _, m := range messages {
		if m.Position.Epoch == "" {
			f.cover(m.ID, after)
		} else {
			f.cover(m.ID, before)
		}
		f.later[m.ID] = filledMessage{f.at, maphash.Bytes(filledSeed, m.Data), m.Position}
	}
}

// cover marks the records with this ID, up to an offset, as repeats. Call add first.
func (f *filledSet) cover(id string, offset uint64) {
	f.upTo[id] = max(f.upTo[id], offset)
	f.end = max(f.end, offset)
}

// highestOffset returns the highest offset that a fill can have read, or 0. The set may be nil.
func (f *filledSet) highestOffset() uint64 {
	if f == nil || f.upTo == nil {
		return 0
	}
	return f.end
}

// repeats reports whether the subscriber has had a record as a fill. The set may be nil.
func (f *filledSet) repeats(rec *wire.Record) bool {
	if f == nil {
		return false
	}
	m, ok := f.later[rec.ID]
	return rec.Offset <= f.upTo[rec.ID] || (ok && m.matches(rec))
}

// passed notes that the subscription has moved past a record, and forgets what no later record can
// repeat. The set may be nil.
func (f *filledSet) passed(rec *wire.Record) {
	if f == nil {
		return
	}

	if rec.Offset >= f.end {
		f.upTo = nil
	}
	delete(f.later, rec.ID)
	if f.later != nil && time.Since(f.at) > follow.RepeatWindow {
		f.later = nil
	}
}
