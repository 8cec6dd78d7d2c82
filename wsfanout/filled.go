package wsfanout

import (
	"hash/maphash"
	"time"

	"github.com/nines-go/nines/wsfanout/internal/follow"
	"github.com/nines-go/nines/wsfanout/internal/wire"
)

const (
	// maxFilled bounds the filled messages that a subscription remembers across a gap. Those that the
	// log has lost would otherwise accumulate.
	maxFilled = 4096
	// publishDelay is how long after its commit a row is expected to be published.
	publishDelay = 30 * time.Second
)

var filledSeed = maphash.MakeSeed()

// A filledSet holds the messages that filled a subscription's gaps, so that the log does not
// deliver them again. An ID alone does not identify a message, because it can be used again, and
// neither does the data, which FillGap may encode differently.
//
// A record that the log had when the fill ended is a repeat if it has a filled ID. Of the later
// records, only the first with that ID can be one; see [filledMessage.matches].
type filledSet struct {
	ids   map[string]bool // that the records up to end may repeat
	end   uint64          // offset of the log's last record when the latest fill ended
	later map[string]filledMessage
	at    time.Time // of the latest fill
}

type filledMessage struct {
	at     time.Time
	sum    uint64 // of the data
	logged bool   // it has a position, so it was published before the fill, with this data
}

// matches reports whether a record with the message's ID, published after the fill, is that message:
// the publish of a row that the fill has just read, or a retry with the same data.
func (m filledMessage) matches(rec *wire.Record) bool {
	age := time.Since(m.at)
	if !m.logged && age < publishDelay {
		return true
	}
	env, err := decodeEnvelope(rec.Data)
	return err == nil && age < follow.RepeatWindow && maphash.Bytes(filledSeed, env.data) == m.sum
}

// add records the messages of a fill, and the log's current end.
func (f *filledSet) add(messages []Message, end uint64) {
	if f.later == nil || len(f.later) > maxFilled {
		f.later = map[string]filledMessage{}
	}
	if f.ids == nil || len(f.ids) > maxFilled {
		f.ids = map[string]bool{}
	}
	f.end, f.at = end, time.Now()
	for _, m := range messages {
		f.ids[m.ID] = true
		f.later[m.ID] = filledMessage{f.at, maphash.Bytes(filledSeed, m.Data), m.Position.Epoch != ""}
	}
}

// repeats reports whether the subscriber has had a record as a fill. The set may be nil.
func (f *filledSet) repeats(rec *wire.Record) bool {
	if f == nil {
		return false
	}
	m, ok := f.later[rec.ID]
	return rec.Offset <= f.end && f.ids[rec.ID] || ok && m.matches(rec)
}

// passed notes that the subscription has moved past a record, and forgets what no later record can
// repeat. The set may be nil.
func (f *filledSet) passed(rec *wire.Record) {
	if f == nil {
		return
	}
	if rec.Offset >= f.end {
		f.ids = nil
	}
	if delete(f.later, rec.ID); f.later != nil && time.Since(f.at) > follow.RepeatWindow {
		f.later = nil
	}
}
