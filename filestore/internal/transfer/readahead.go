package transfer

import (
	"io"
	"slices"
	"sync"
	"sync/atomic"
)

const (
	directReads = 3        // a caller that only looks at a header gets no read-ahead
	minExtent   = 64 << 10 // bytes fetched for a random read
	maxExtent   = 2 << 20  // bytes fetched at once for sequential reads
	maxCached   = 8 << 20  // bytes that one ReadAhead keeps
)

// ReadAhead serves the many small reads of archive readers from a few large requests. It is safe for
// concurrent use.
type ReadAhead struct {
	Size  int64                              // of the object
	Fetch func(b []byte, offset int64) error // fills b with one request

	reads   atomic.Int64
	mu      sync.Mutex
	extents []*extent // least recently used first
}

// extent is a cached range of the object. Concurrent readers share one call of load.
type extent struct {
	start, end int64
	load       func() ([]byte, error)
}

// ReadAt implements io.ReaderAt for an offset within the object.
func (r *ReadAhead) ReadAt(b []byte, offset int64) (n int, err error) {
	if left := r.Size - offset; left < int64(len(b)) {
		b = b[:left]
		err = io.EOF
	}

	if len(b) >= maxExtent || r.reads.Add(1) <= directReads {
		if err := r.Fetch(b, offset); err != nil {
			return 0, err
		}
		return len(b), err
	}

	for n < len(b) {
		e := r.extentAt(offset+int64(n), int64(len(b)-n))
		data, err := e.load()
		if err != nil {
			r.forget(e)
			return 0, err
		}
		n += copy(b[n:], data[offset+int64(n)-e.start:])
	}
	return n, err
}

// extentAt returns an extent that contains offset. A new one is twice as long as the extent that it
// continues. An object that fits into the cache is fetched in the largest extents from the start.
func (r *ReadAhead) extentAt(offset, want int64) *extent {
	r.mu.Lock()
	defer r.mu.Unlock()

	unit := int64(minExtent)
	if r.Size <= maxCached {
		unit = maxExtent
	}
	start := offset - offset%unit
	length := (offset + want - start + unit - 1) / unit * unit

	// Look for an extent that has the offset, and make it the most recently used.
	cached := int64(0)
	for i, e := range slices.Backward(r.extents) {
		if e.start <= offset && offset < e.end {
			r.extents = append(slices.Delete(r.extents, i, i+1), e)
			return e
		}
		cached += e.end - e.start
		if e.end == start {
			length = max(length, 2*(e.end-e.start))
		}
	}

	// Make room for the new extent.
	length = min(length, maxExtent, r.Size-start)
	for cached+length > maxCached {
		cached -= r.extents[0].end - r.extents[0].start
		r.extents = slices.Delete(r.extents, 0, 1)
	}

	e := &extent{start, start + length, sync.OnceValues(func() ([]byte, error) {
		data := make([]byte, length)
		return data, r.Fetch(data, start)
	})}
	r.extents = append(r.extents, e)
	return e
}

// forget drops an extent whose load has failed, so that a later read tries again.
func (r *ReadAhead) forget(failed *extent) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.extents = slices.DeleteFunc(r.extents, func(e *extent) bool { return e == failed })
}
