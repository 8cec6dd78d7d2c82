package sqlstore

import (
	"context"
	"crypto/rand"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nines-go/nines/internal/backoff"
)

const (
	holdPrefix = "!hold"
	holdWait   = 250 * time.Millisecond // A database that takes no writes can still serve files.
	pinDelay   = time.Second            // A shorter download needs only its hold.
)

// A hold prevents the early deletion of every version that is replaced or deleted from now on. It
// protects the downloads that a store begins within pinDelay, until each has ended or has a pin,
// even if the process stalls. It is a lease without chunks, so it expires if the process dies.
type hold struct {
	placed    context.Context // ends when the row is written, or after holdWait
	downloads atomic.Int64
}

// A holder places the holds and pins of one store.
type holder struct {
	*driver
	off     bool          // join places no holds
	turn    chan struct{} // has a value while retry is writing
	joining sync.Mutex
	current *hold // takes new downloads
}

// join adds a download to the current hold, and waits until that is placed.
func (r *holder) join(ctx context.Context) (leave func()) {
	if r.off {
		return func() {}
	}
	r.joining.Lock()
	h := r.current
	if h == nil {
		placed, report := context.WithTimeout(r.open, holdWait)
		h = &hold{placed: placed}
		r.current = h
		r.spawn(func() { r.keep(h, report) })
	}
	h.downloads.Add(1)
	r.joining.Unlock()
	select {
	case <-h.placed.Done():
	case <-ctx.Done():
	}
	return sync.OnceFunc(func() { h.downloads.Add(-1) })
}

// keep writes the row of h, and deletes it when all downloads have left.
func (r *holder) keep(h *hold, reportPlaced func()) {
	ctx, cancel := r.cleanupContext()
	defer cancel()
	row := newMark(holdPrefix)
	written := row.create(ctx, r.db, holdPrefix) == nil
	reportPlaced()
	_ = backoff.Sleep(r.open, pinDelay)
	r.joining.Lock()
	r.current = nil
	r.joining.Unlock()
	for h.downloads.Load() > 0 && backoff.Sleep(ctx, closeStep) == nil {
	}
	r.release(ctx, row, written)
}

// retry calls write until it reports success or ctx ends. Writes run one at a time, so that they
// do not fill the pool if they hang.
func (r *holder) retry(ctx context.Context, write func() bool) {
	for n, done := 0, false; !done && ctx.Err() == nil; n++ {
		select {
		case <-ctx.Done():
		case r.turn <- struct{}{}:
			done = write()
			if <-r.turn; !done {
				_ = backoff.Sleep(ctx, backoff.Delay(n, holdWait, time.Minute))
			}
		}
	}
}

// release deletes a hold or a pin unless ctx has ended. It tries once if the row may not exist.
func (r *holder) release(ctx context.Context, row lease, written bool) {
	r.retry(ctx, func() bool {
		_, err := r.db.exec(ctx, `DELETE FROM nines_file_versions WHERE version=?`, row.version)
		return err == nil || !written || r.open.Err() != nil
	})
}

// newMark returns a lease for a row that stands for no content. No version starts with "!".
func newMark(prefix string) lease { return newLease(prefix + rand.Text()[:16]) }

// pin prevents the early deletion of one version until reading ends, in place of the hold.
// A pin is a lease without chunks, whose version is the pinned one with a random suffix.
func (r *holder) pin(reading context.Context, pin lease, key string, leaveHold func()) {
	reading, cancel := context.WithCancel(reading)
	defer cancel()
	defer context.AfterFunc(r.open, cancel)()
	_ = backoff.Sleep(reading, pinDelay)
	var tried, written bool
	r.retry(reading, func() bool {
		// An INSERT that reports an error may have taken effect.
		tried, written = true, pin.create(r.open, r.db, key) == nil || pin.extend(r.open, r.db)
		return written
	})
	if written {
		leaveHold()
	}
	if <-reading.Done(); tried {
		r.release(r.open, pin, written)
	}
}
