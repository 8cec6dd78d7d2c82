package sqlstore

import (
	"context"
	"crypto/rand"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nines-go/nines/internal/backoff"
	"github.com/nines-go/nines/internal/connbudget"
)

const (
	holdPrefix = "!hold"
	holdWait   = 250 * time.Millisecond // A database that takes no writes can still serve files.
	pinDelay   = time.Second            // A shorter download needs only its hold.
)

// A hold keeps the trimmers of all nodes from every version that loses its name from now on. It
// protects the downloads that a store begins within pinDelay, until each has ended or has a pin,
// even if the process stalls. It is a lease without chunks, so it expires if the process dies.
type hold struct {
	placed    context.Context // ends when the row is written, or after holdWait
	downloads atomic.Int64
}

// A holder places the holds of one store.
type holder struct {
	*driver
	joining sync.Mutex
	current *hold // takes new downloads
}

// join adds a download to the current hold, and waits until that is placed.
func (r *holder) join(ctx context.Context) (leave func()) {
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
	ctx = connbudget.Housekeeping(ctx)
	row := newMark(holdPrefix)
	written := row.create(ctx, r.db, holdPrefix) == nil
	reportPlaced()
	_ = backoff.Sleep(r.open, pinDelay)
	r.joining.Lock()
	r.current = nil
	r.joining.Unlock()
	for h.downloads.Load() > 0 {
		if backoff.Sleep(ctx, closeStep) != nil {
			return
		}
	}
	for n := 0; row.delete(ctx, r.db) != nil && written; n++ {
		if backoff.Sleep(r.open, backoff.Delay(n, time.Second, time.Minute)) != nil {
			return
		}
	}
}

// newMark returns a lease for a row that stands for no content. No version starts with "!".
func newMark(prefix string) lease { return newLease(prefix + rand.Text()[:16]) }

// pin keeps the trimmers of all nodes from one version until reading ends, and then needs no hold.
// A pin is a lease without chunks, whose version is the pinned one with a random suffix.
func (d *driver) pin(reading context.Context, pin lease, key string, leaveHold func()) {
	reading, cancel := context.WithCancel(reading)
	defer cancel()
	defer context.AfterFunc(d.open, cancel)()
	if backoff.Sleep(reading, pinDelay) != nil {
		return
	}
	ctx := connbudget.Housekeeping(d.open)
	for n := 0; reading.Err() == nil; n++ {
		if pin.create(ctx, d.db, key) == nil {
			leaveHold()
			break
		}
		_ = backoff.Sleep(reading, backoff.Delay(n, holdWait, time.Minute))
	}
	<-reading.Done()
	_ = pin.delete(ctx, d.db)
}
