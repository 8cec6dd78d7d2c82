package dbrouter

import "sync"

// retryBudget is a token bucket that bounds the retries of reads on another source. It allows a
// burst, which the failure of one source can need, and then one retry per ten reads. Without it, a
// fault that affects all sources alike would multiply the load on them.
type retryBudget struct {
	mu          sync.Mutex
	tokens      float64
	reads       uint32 // the router's count of reads at the last call of take
	initialized bool
}

// take reports whether a retry is allowed, and counts it. reads is the router's running count of
// reads, which refills the bucket, and limit is the size of the burst.
func (b *retryBudget) take(reads uint32, limit int) bool {
	b.mu.Lock()
	defer b.mu.Unlock()

	if !b.initialized {
		b.initialized = true
		b.tokens = float64(limit)
		b.reads = reads
	}

	b.tokens = min(b.tokens+0.1*float64(reads-b.reads), float64(limit))
	b.reads = reads

	if b.tokens < 1 {
		return false
	}
	b.tokens--
	return true
}
