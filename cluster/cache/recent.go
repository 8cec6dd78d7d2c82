package cache

import (
	"slices"
	"strings"
)

const (
	recentSize  = 1024 // the number of keys, prefixes and tags that recent remembers
	recentBytes = 256  // a longer one is remembered as a prefix of this length
)

// recent remembers the latest invalidations in bounded memory, so that a load can learn whether one
// overlapped it. When in doubt, it reports an overlap.
type recent struct {
	next uint64    // the number of the next pattern
	ring []pattern // nil until the first call of mark
}

// A pattern is one invalidated key, prefix or tag. The empty prefix stands for all entries.
type pattern struct {
	text     string
	isPrefix bool
	isTag    bool
}

func (p pattern) matches(s string) bool {
	return p.text == s || (p.isPrefix && strings.HasPrefix(s, p.text))
}

// covers reports whether p invalidates an entry with the key and the tags.
func (p pattern) covers(key string, tags []string) bool {
	if p.isTag {
		return slices.ContainsFunc(tags, p.matches)
	}
	return p.matches(key)
}

// mark returns the position for a later call of covers.
func (r *recent) mark() uint64 {
	if r.ring == nil {
		r.ring = make([]pattern, recentSize)
	}
	return r.next
}

// add records an invalidation. Before the first mark, there is no load that it could overlap.
func (r *recent) add(m invalidation) {
	if r.ring == nil {
		return
	}

	put := func(text string, isPrefix bool) {
		if len(text) > recentBytes {
			text = text[:recentBytes]
			isPrefix = true
		}
		r.ring[r.next%recentSize] = pattern{strings.Clone(text), isPrefix, m.tags}
		r.next++
	}

	if m.all || m.prefix != "" {
		put(m.prefix, true)
	}
	for _, key := range m.keys {
		put(key, false)
	}
}

// covers reports whether key or one of its tags may have been invalidated since mark.
func (r *recent) covers(mark uint64, key string, tags []string) bool {
	if r.next-mark > recentSize {
		return true // Some patterns since mark have been overwritten.
	}

	for i := mark; i < r.next; i++ {
		if r.ring[i%recentSize].covers(key, tags) {
			return true
		}
	}
	return false
}
