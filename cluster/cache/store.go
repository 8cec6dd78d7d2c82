package cache

import (
	"iter"
	"time"

	"github.com/maypok86/otter/v2"
)

// entry is a cached value. It has its own expiry time, because the store's expiry would need a
// goroutine.
type entry struct {
	v          any // the V of the Cache
	expires    time.Time
	generation uint64
}

// A store holds a bounded number of entries, and evicts those that are rarely used.
//
// The interface keeps otter's generic code out of Cache. Every package that uses a Cache would
// otherwise compile that code again for each type V, which takes seconds.
type store interface {
	GetIfPresent(key string) (e entry, ok bool)
	Set(key string, e entry) (previous entry, added bool)
	Invalidate(key string) (e entry, removed bool)
	InvalidateAll()
	Keys() iter.Seq[string]
	EstimatedSize() int
}

// newStore returns a store for size entries. If it were inlined, its callers would compile otter.
//
//go:noinline
func newStore(size int) (store, error) {
	return otter.New(&otter.Options[string, entry]{
		MaximumSize: size,
		Executor:    func(fn func()) { fn() }, // do not start goroutines
	})
}
