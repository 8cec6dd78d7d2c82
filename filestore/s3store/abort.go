package s3store

import (
	"context"
	"sync"
	"time"
)

const (
	// abortTimeout limits a part that is in flight when its context ends, and then the abort
	// request.
	abortTimeout = 10 * time.Second
	// abortWait is how long a call waits for its abort once its context has ended.
	abortWait = 50 * time.Millisecond
)

// aborts tracks the aborts in flight, which may outlive their calls, so that Close can wait for
// them.
type aborts struct {
	wg sync.WaitGroup

	mu     sync.Mutex
	closed bool
}

// start runs fn in a goroutine. close waits for it, unless close was called first.
func (a *aborts) start(fn func()) {
	a.mu.Lock()
	defer a.mu.Unlock()

	wg := &a.wg
	if a.closed {
		wg = new(sync.WaitGroup) // Close is already waiting or has returned.
	}
	wg.Go(fn)
}

func (a *aborts) close() {
	a.mu.Lock()
	a.closed = true
	a.mu.Unlock()
	a.wg.Wait()
}

// abort discards a multipart upload. It first waits for the parts in flight, because the server may
// keep a part that arrives during the abort. If ctx ends, abort returns and the work continues in
// the background.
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
