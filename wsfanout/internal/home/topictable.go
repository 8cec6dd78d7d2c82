package home

import (
	"hash/maphash"
	"math/bits"
	"slices"
)

var hashSeed = maphash.MakeSeed()

// A topicTable holds the topics of a copy. Unlike a map, it has a repeatable order, a known size,
// and releases memory when topics are removed.
type topicTable struct {
	all   []*topicLog // in the order in which they were added
	slots []uint32    // open addressing; an index into all plus 1, or 0
}

func (t *topicTable) size() int { return 8*cap(t.all) + 4*len(t.slots) }

// get returns a topic, or nil.
func (t *topicTable) get(name string) *topicLog {
	if len(t.slots) == 0 {
		return nil
	}
	mask := uint64(len(t.slots) - 1)
	for i := maphash.String(hashSeed, name) & mask; t.slots[i] != 0; i = (i + 1) & mask {
		if l := t.all[t.slots[i]-1]; l.name == name {
			return l
		}
	}
	return nil
}

// add adds a topic that the table does not have.
func (t *topicTable) add(l *topicLog) {
	if 2*len(t.all) >= len(t.slots) {
		t.reserve(len(t.all) + 1)
	}
	t.all = append(t.all, l)
	t.index(len(t.all) - 1)
}

func (t *topicTable) index(k int) {
	mask := uint64(len(t.slots) - 1)
	i := maphash.String(hashSeed, t.all[k].name) & mask
	for t.slots[i] != 0 {
		i = (i + 1) & mask
	}
	t.slots[i] = uint32(k + 1)
}

// reserve rebuilds the index with room for n topics.
func (t *topicTable) reserve(n int) {
	t.all = slices.Grow(t.all, n-len(t.all))
	t.slots = make([]uint32, 2<<bits.Len(uint(n)))
	for k := range t.all {
		t.index(k)
	}
}

// remove deletes the topics for which fn returns true.
func (t *topicTable) remove(fn func(*topicLog) bool) {
	before := len(t.all)
	t.all = slices.DeleteFunc(t.all, fn)
	if len(t.all) < before {
		t.all = append([]*topicLog(nil), t.all...)
		t.reserve(len(t.all))
	}
}
