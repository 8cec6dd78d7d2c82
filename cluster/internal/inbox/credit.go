package inbox

import (
	"context"

	"golang.org/x/sync/semaphore"
)

// Credit limits the bytes of one sender that wait for handlers. Waiters are served in order.
type Credit struct{ bytes *semaphore.Weighted }

// NewCredit returns an unused Credit.
func NewCredit() *Credit { return &Credit{semaphore.NewWeighted(creditBytes)} }

// TryAcquire acquires n bytes if they are available now.
func (c *Credit) TryAcquire(n int64) bool { return c.bytes.TryAcquire(n) }

// Acquire acquires n bytes. If it has to wait and ctx ends first, it returns the context's cause.
func (c *Credit) Acquire(ctx context.Context, n int64) error {
	if c.bytes.TryAcquire(n) || c.bytes.Acquire(ctx, n) == nil {
		return nil
	}
	return context.Cause(ctx)
}

// release returns n bytes. Parked messages hold no credit, so c may be nil.
func (c *Credit) release(n int64) {
	if c != nil && n != 0 {
		c.bytes.Release(n)
	}
}
