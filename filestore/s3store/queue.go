package s3store

import (
	"context"
	"sync"
	"time"
)

// A keyQueue lets the conditional writes of one key reach SeaweedFS one at a time. That server
// delays colliding writes by many seconds, and one that times out has an unknown outcome.
type keyQueue struct {
	last sync.Map // has, by key, a channel that is closed when the newest write has ended
}

// await waits until the previous write of key has ended, or ctx has, or timeout has passed. The
// server decides the condition, so a write may go ahead in each case. The caller calls done when
// its write has ended.
func (q *keyQueue) await(ctx context.Context, key string, timeout time.Duration) (done func()) {
	ended := make(chan struct{})
	if previous, ok := q.last.Swap(key, ended); ok {
		select {
		case <-previous.(chan struct{}):
		case <-time.After(timeout):
		case <-ctx.Done():
		}
	}

	return func() {
		q.last.CompareAndDelete(key, ended)
		close(ended)
	}
}
