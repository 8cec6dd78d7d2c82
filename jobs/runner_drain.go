package jobs

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// drainDeadline tells the services when Shutdown stops waiting for the running jobs.
type drainDeadline struct {
	reached chan struct{} // closed when the workers are to be cancelled
	once    sync.Once
	// at is when reached will be closed. It is nil unless Shutdown was called with a deadline.
	at atomic.Pointer[time.Time]
	// grace is how much longer results may wait for locks. It is nil until the deadline is reached.
	grace atomic.Pointer[time.Duration]
}

// follow closes d.reached shortly before ctx's deadline, which leaves time to return the jobs to
// their queues, or when ctx is cancelled. The returned function detaches d from ctx.
func (d *drainDeadline) follow(ctx context.Context) (stop func()) {
	grace := time.Second
	cancel := func() {}
	if deadline, ok := ctx.Deadline(); ok {
		left := time.Until(deadline)
		at := deadline.Add(-min(2*time.Second, left/4))
		ctx, cancel = context.WithDeadline(ctx, at)
		d.at.Store(&at)
		grace = min(grace, left/8)
	}

	unlink := context.AfterFunc(ctx, func() {
		d.once.Do(func() { d.grace.Store(&grace); close(d.reached) })
	})
	return func() { unlink(); cancel() }
}
