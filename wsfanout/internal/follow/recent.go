package follow

import (
	"hash/maphash"
	"time"

	"github.com/nines-go/nines/wsfanout/internal/frame"
)

const (
	// RepeatWindow is how long a publisher may repeat a message: the hub's memory of publish IDs.
	RepeatWindow = 5 * time.Minute
	// maxRecent is how many message IDs of a topic are kept.
	maxRecent = 128
)

var seed = maphash.MakeSeed()

// recent holds the latest messages by ID. After a gap, a message can arrive a second time: as a
// fill, or because its publisher repeated it. An ID can also be used again for another message.
type recent struct {
	ids    []string // a ring
	oldest int
	last   map[string]arrival
	gaps   int // the number of gaps so far
	losses int // gaps at which the hubs may have lost their memory of IDs
}

type arrival struct {
	at           time.Time
	sum          uint64 // the hash of the data
	gaps, losses int    // the counts of recent when the message arrived
	fill         bool
}

// IsLoss reports whether the hubs may have lost messages, and their memory of IDs, at a gap with
// this reason. At any other gap, the same log continues at a later offset.
func IsLoss(reason string) bool { return reason != "ring_overrun" && reason != "slow" }

// gap records a gap with this reason.
func (r *recent) gap(reason string) {
	r.gaps++
	if IsLoss(reason) {
		r.losses++
	}
}

// repeats records a message or fill frame and reports whether a gap has caused it to arrive again.
func (r *recent) repeats(f *frame.Server) bool {
	if f.ID == "" {
		return false
	}

	now := arrival{time.Now(), maphash.Bytes(seed, f.Data), r.gaps, r.losses, f.Type == frame.Fill}
	before, known := r.last[f.ID]
	if !known {
		r.add(f.ID)
	}
	r.last[f.ID] = now

	soon := now.at.Sub(before.at) < RepeatWindow
	switch {
	case !known:
		return false
	case soon && !before.fill && before.losses != now.losses:
		return true // the hubs would have dropped it
	case before.sum != now.sum:
		return false // a fill can be of any age, so its ID alone does not identify it
	case now.fill:
		return before.gaps != now.gaps
	}
	return soon && before.fill
}

// add puts an ID into the ring, in place of the oldest if it is full.
func (r *recent) add(id string) {
	if r.last == nil {
		r.last = map[string]arrival{}
	}

	if len(r.ids) < maxRecent {
		r.ids = append(r.ids, id)
		return
	}

	delete(r.last, r.ids[r.oldest])
	r.ids[r.oldest] = id
	r.oldest = (r.oldest + 1) % maxRecent
}
