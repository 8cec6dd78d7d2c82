package follow

import (
	"hash/maphash"
	"time"

	"github.com/nines-go/nines/wsfanout/internal/frame"
)

const (
	// RepeatWindow is how long a publisher may repeat a message: the hub's memory of publish IDs.
	RepeatWindow = 5 * time.Minute
	// maxRecent is how many messages of a topic are remembered. An outbox can repeat a whole batch
	// of 256 rows, and other messages can come in between.
	maxRecent = 512
)

var seed = maphash.MakeSeed()

// recent remembers the latest messages. After a gap, a message can arrive a second time: as a
// fill, or because its publisher repeated it. An ID can also be used again for another message.
//
// A hub has one for each topic of each EventSource, so it keeps only hashes.
type recent struct {
	ring  []arrival // arrival n is at index n % maxRecent
	count int64     // the number of arrivals so far
	began time.Time // the time of the first

	beforeGap  int64 // the count at the latest gap
	beforeLoss int64 // the count at the latest gap at which the hubs may have lost their memory of IDs
	// searchUntil is the count from which the ring holds no fill and nothing from before a gap, so
	// that no message can be a repeat.
	searchUntil int64
}

type arrival struct {
	id, data uint64        // hashes
	at       time.Duration // since recent.began
	fill     bool
}

// IsLoss reports whether the hubs may have lost messages, and their memory of IDs, at a gap with
// this reason. At any other gap, the same log continues at a later offset.
func IsLoss(reason string) bool { return reason != "ring_overrun" && reason != "slow" }

// gap records a gap with this reason.
func (r *recent) gap(reason string) {
	r.beforeGap = r.count
	r.searchUntil = r.count + maxRecent
	if IsLoss(reason) {
		r.beforeLoss = r.count
	}
}

// repeats records a message or fill frame and reports whether a gap has caused it to arrive again.
func (r *recent) repeats(f *frame.Server) bool {
	if f.ID == "" {
		return false
	}
	if r.count == 0 {
		r.began = time.Now()
	}

	now := arrival{
		id:   maphash.String(seed, f.ID),
		data: maphash.Bytes(seed, f.Data),
		at:   time.Since(r.began),
		fill: f.Type == frame.Fill,
	}
	before, n, known := r.latest(now.id)
	r.add(now)

	soon := now.at-before.at < RepeatWindow
	switch {
	case !known:
		return false
	case soon && !before.fill && n < r.beforeLoss:
		return true // the hubs would have dropped it
	case before.data != now.data:
		return false // a fill can be of any age, so its ID alone does not identify it
	case now.fill:
		return n < r.beforeGap
	}
	return soon && before.fill
}

// latest returns the latest arrival of an ID and its number, as long as a repeat is possible.
func (r *recent) latest(id uint64) (a arrival, n int64, ok bool) {
	if r.count >= r.searchUntil {
		return arrival{}, 0, false
	}

	for n := r.count - 1; n >= max(0, r.count-maxRecent); n-- {
		if r.ring[n%maxRecent].id == id {
			return r.ring[n%maxRecent], n, true
		}
	}
	return arrival{}, 0, false
}

// add puts an arrival into the ring, in place of the oldest if it is full.
func (r *recent) add(a arrival) {
	if len(r.ring) < maxRecent {
		r.ring = append(r.ring, a)
	} else {
		r.ring[r.count%maxRecent] = a
	}

	r.count++
	if a.fill {
		r.searchUntil = r.count + maxRecent
	}
}
