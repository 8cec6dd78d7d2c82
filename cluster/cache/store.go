package cache

import (
	"iter"

	"github.com/maypok86/otter/v2"
)

// A store holds a bounded number of entries, and evicts those that are rarely used. The values of a
// Cache[V] have the type *entry[V].
//
// The interface keeps otter's generic code out of Cache. Every package that uses a Cache would
// otherwise compile that code again for each type V, which takes seconds.
type store interface {
	GetIfPresent(key string) (value any, ok bool)
	Set(key string, value any) (previous any, added bool)
	Invalidate(key string) (value any, removed bool)
	InvalidateAll()
	Keys() iter.Seq[string]
	EstimatedSize() int
}

// newStore returns a store for size entries. If it were inlined, its callers would compile otter.
//
//go:noinline
func newStore(size int) (store, error) {
	return otter.New(&otter.Options[string, any]{
		MaximumSize: size,
		Executor:    func(fn func()) { fn() }, // do not start goroutines
	})
}
