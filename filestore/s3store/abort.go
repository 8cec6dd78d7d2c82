package s3store

import (
	"context"
	"sync"
	"time"
)

const (
	abortTimeout = 10 * time.Second      // for a part that is on its way when the context ends, and again for the abort
	abortWait    = 50 * time.Millisecond // of a call for its abort, once its context has ended
)

// aborts are those under way, which may outlive their calls.
type aborts struct {
	wg sync.WaitGroup

	mu     sync.Mutex
	closed bool
}

func (a *aborts) start(fn func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	wg := &a.wg
	if a.closed {
		wg = new(sync.WaitGroup) // nobody waits any more
	}
	wg.Go(fn)
}

func (a *aborts) close() {
	a.mu.Lock()
	a.closed = true
	a.mu.Unlock()
	a.wg.Wait()
}

// abort gives back what an upload took, when its parts are answered: one that the server takes beside the abort may stay there. After the end of ctx
// that goes on without the caller.
func (d *driver) abort(ctx context.Context, key, id string, sending *sync.WaitGroup) {
	wait, done := outlive(ctx, abortWait)
	d.aborts.start(func() {
		defer done()
		sending.Wait()
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), abortTimeout)
		defer cancel()
		_ = d.core.AbortMultipartUpload(ctx, d.cfg.Bucket, d.key(key), id)
	})
	<-wait.Done()
}

// outlive returns a context that ends d after ctx.
func outlive(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	longer, cancel := context.WithCancel(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() { time.AfterFunc(d, cancel) })
	return longer, func() { stop(); cancel() }
}
