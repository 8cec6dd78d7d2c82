package lease

import (
	"context"
	"time"

	"github.com/nines-go/nines/internal/backoff"
)

// An AdaptiveTimeout bounds a statement that is repeated. It starts short, so that a dead connection
// is replaced soon, and grows while responses are slow, so that a long TTL takes effect. It is not
// safe for concurrent use.
type AdaptiveTimeout struct {
	last time.Duration
}

// Next returns twice the duration of the last attempt, at most limit, but at least usual.
func (t *AdaptiveTimeout) Next(usual, limit time.Duration) time.Duration {
	return max(usual, min(2*t.last, limit))
}

// Record notes the end of an attempt, whatever its result.
func (t *AdaptiveTimeout) Record(began time.Time) { t.last = time.Since(began) }

// interruptible is like context.WithTimeout. Once usual has passed, interrupt also ends the context.
func interruptible(ctx context.Context, usual, timeout time.Duration, interrupt <-chan struct{}) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	if timeout <= usual {
		return ctx, cancel
	}

	done := make(chan struct{})
	go func() {
		defer close(done)
		if backoff.Sleep(ctx, usual) != nil {
			return
		}
		select {
		case <-interrupt:
			cancel()
		case <-ctx.Done():
		}
	}()

	return ctx, func() {
		cancel()
		<-done // It must not receive a signal that is meant for the caller.
	}
}
