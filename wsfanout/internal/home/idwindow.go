package home

import (
	"hash/maphash"
	"math/bits"
	"slices"
	"strings"
	"time"

	"github.com/nines-go/nines/wsfanout/internal/cursor"
	"github.com/nines-go/nines/wsfanout/internal/wire"
)

// A windowID is a publish ID within its topic. The IDs of gap records begin with gapPrefix, which
// no publish ID may begin with.
type windowID struct{ topic, id string }

const gapPrefix = "\x00"

func windowKey(topic string, kind wire.Kind, id string) windowID {
	if kind == wire.Gap {
		id = gapPrefix + id
	}
	return windowID{topic, id}
}

// An idWindow remembers the positions of recent publish IDs, in the order in which they were used.
type idWindow struct {
	ids  wire.IDList
	head int           // index of the oldest entry that has not expired
	skew time.Duration // the clock of ids minus this node's, so that ages survive a move

	// slots is an open-addressing index. A slot holds 28 bits of the key's hash above the entry's
	// index plus 1, or is 0. Slots of expired entries stay until the index is rebuilt.
	slots []uint64
	used  int

	forks map[windowID]forkReport // the gap records of forks, by topic and "fork:epoch"
}

// These constants describe the layout of a slot, and the accounting of forks.
const (
	indexBits = 36
	indexMask = 1<<indexBits - 1
	forkSize  = 256 // estimated memory of an entry of forks
)

func (w *idWindow) size() int { return cap(w.ids.Data) + 8*len(w.slots) + forkSize*len(w.forks) }

// A forkReport is the offset up to which a lost branch has been reported, and the position of the
// gap record. One report for each epoch is not enough, because the branch's leader may have gone on
// writing after the first.
type forkReport struct {
	offset uint64
	at     Position
}

// forkID returns the ID of the gap record for a lost branch that ended at tip.
func forkID(tip Position) string { return ReasonFork + ":" + tip.String() }

// fork returns the position of the gap record that covers tip, if there is one.
func (w *idWindow) fork(topic string, tip Position) (Position, bool) {
	r, ok := w.forks[windowID{topic, ReasonFork + ":" + tip.Epoch.String()}]
	return r.at, ok && r.offset >= tip.Offset
}

// splitFork splits the key of a fork's gap record into its key in forks and its offset. It reports
// false for any other key.
func splitFork(k windowID) (windowID, uint64, bool) {
	s, ok := strings.CutPrefix(k.id, gapPrefix+ReasonFork+":")
	if !ok {
		return k, 0, false
	}
	p, err := cursor.ParsePosition(s)
	return windowID{strings.Clone(k.topic), ReasonFork + ":" + p.Epoch.String()}, p.Offset, err == nil
}

func (k windowID) hash() uint64 {
	return maphash.String(hashSeed, k.id) ^ mix(maphash.String(hashSeed, k.topic))
}

// add remembers the position of an ID. It first grows the index if that is three quarters full.
func (w *idWindow) add(k windowID, at Position, now time.Duration) {
	if 4*w.used >= 3*len(w.slots) {
		w.reindex(w.used+w.used/2, 0)
	}
	i := len(w.ids.Data)
	w.ids.Append(wire.ID{Topic: k.topic, ID: k.id, At: at, Time: now + w.skew})
	w.index(k, at, i)
}

// index adds the entry at index i of ids to slots and, if it is a fork's gap record, to forks.
func (w *idWindow) index(k windowID, at Position, i int) {
	w.insert(k.hash()&^indexMask | uint64(i+1))
	if f, offset, ok := splitFork(k); ok && offset >= w.forks[f].offset {
		if w.forks == nil {
			w.forks = map[windowID]forkReport{}
		}
		w.forks[f] = forkReport{offset, at}
	}
}

// start returns the slot at which the search for a hash begins. It depends only on the bits that a
// slot keeps, so that the index can be rebuilt in one sequential pass without reading the entries.
func (w *idWindow) start(hash uint64) int {
	slot, _ := bits.Mul64(hash&^indexMask, uint64(len(w.slots)))
	return int(slot)
}

// next returns the slot that a search visits after slot.
func (w *idWindow) next(slot int) int {
	slot++
	if slot == len(w.slots) {
		return 0
	}
	return slot
}

func (w *idWindow) insert(value uint64) {
	slot := w.start(value)
	for w.slots[slot] != 0 {
		slot = w.next(slot)
	}
	w.slots[slot] = value
	w.used++
}

// reindex rebuilds the index with room for n entries. It leaves out the expired ones, and subtracts
// shift from the indexes of the others.
func (w *idWindow) reindex(n, shift int) {
	old := w.slots
	w.slots = make([]uint64, n+n/2+4)
	w.used = 0
	for _, value := range old {
		if int(value&indexMask) > w.head {
			w.insert(value - uint64(shift))
		}
	}
}

// compact releases the memory of expired entries.
func (w *idWindow) compact() {
	if w.head == len(w.ids.Data) {
		*w = idWindow{}
		return
	}

	live := 0
	for _, value := range w.slots {
		if int(value&indexMask) > w.head {
			live++
		}
	}

	w.reindex(live, w.head)
	w.ids.Data = slices.Clone(w.ids.Data[w.head:])
	w.head = 0
}

// find returns the position of an ID that has not expired.
func (w *idWindow) find(k windowID) (Position, bool) {
	if w.used == 0 {
		return Position{}, false
	}

	h := k.hash()
	for slot := w.start(h); w.slots[slot] != 0; slot = w.next(slot) {
		// Compare the hash bits first, so that most slots are ruled out without decoding their entry.
		if i := int(w.slots[slot]&indexMask) - 1; (w.slots[slot]^h)>>indexBits == 0 && i >= w.head {
			if id, _ := w.ids.At(i); id.ID == k.id && id.Topic == k.topic {
				return id.At, true
			}
		}
	}
	return Position{}, false
}

// oldest returns when the oldest ID was used, or never.
func (w *idWindow) oldest() time.Duration {
	if w.head == len(w.ids.Data) {
		return never
	}
	id, _ := w.ids.At(w.head)
	return id.Time - w.skew
}

// expire forgets the IDs that were used before a time, but stops after size bytes of them. It
// returns their number.
func (w *idWindow) expire(before time.Duration, size int) (n int) {
	for start := w.head; w.head-start < size && w.oldest() < before; n++ {
		id, next := w.ids.At(w.head)
		if f, offset, ok := splitFork(windowID{id.Topic, id.ID}); ok && offset == w.forks[f].offset {
			delete(w.forks, f)
		}
		w.head = next
	}

	if w.head > len(w.ids.Data)/8 {
		w.compact()
	}
	return n
}

// snapshot returns the unexpired IDs for sending to a peer. The result shares their bytes.
func (w *idWindow) snapshot(now time.Duration) wire.IDList {
	if w.head == len(w.ids.Data) {
		return wire.IDList{}
	}
	return wire.IDList{Clock: now + w.skew, Epochs: slices.Clone(w.ids.Epochs), Data: slices.Clip(w.ids.Data[w.head:])}
}

// restoreWindow builds a window from the result of snapshot. It retains the bytes of ids.
func restoreWindow(ids wire.IDList, now time.Duration) idWindow {
	if len(ids.Data) == 0 {
		return idWindow{}
	}

	w := idWindow{ids: ids, skew: ids.Clock - now}
	// The entries vary in length, so they are counted before the index is sized.
	n := 0
	for i := 0; i < len(ids.Data); n++ {
		_, i = ids.At(i)
	}

	w.reindex(n, 0)
	for i := 0; i < len(ids.Data); {
		id, next := ids.At(i)
		w.index(windowID{id.Topic, id.ID}, id.At, i)
		i = next
	}
	return w
}
