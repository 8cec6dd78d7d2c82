package sqlconn

import (
	"cmp"
	"context"
	"database/sql/driver"

	"github.com/nines-go/nines/dbrouter/internal/queries"
)

// CancelBusy is like CancelAll, but spares the transactions that have no call in flight. The server
// may only have stalled, so each of those tests its connection before its next call.
func (f *InFlight) CancelBusy(cause error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, c := range f.calls {
		if c.isOpenTx.Load() {
			c.spared = cause
			continue
		}

		c.abortLocked(cause)
		if c.tx != nil {
			c.tx.abortLocked(cause)
		}
	}
}

// enter notes that c is a call of the transaction tx. It returns the cause from which CancelBusy
// has spared tx since its last call, or nil.
func (c *Call) enter(tx *Call) (spared error) {
	c.set.mu.Lock()
	defer c.set.mu.Unlock()
	c.tx = tx
	if tx.aborted != nil {
		c.cancel(tx.aborted)
		return nil
	}

	spared = tx.spared
	tx.spared = nil
	return spared
}

// resume precedes each call of the transaction. If that was spared and its connection does not
// respond, resume cancels it after all.
func (t *guardedTx) resume(call *Call) error {
	if t.call == nil {
		return nil
	}
	cause := call.enter(t.call)
	if cause == nil {
		return nil
	}

	c := t.conn
	ctx, cancel := context.WithTimeout(call, c.pool.ResumeTimeout())
	defer cancel()
	var err error
	abandoned := c.run(ctx, func() { err = ping(ctx, c.base) })
	if abandoned == nil && err == nil {
		return nil
	}

	c.discard = true
	defer t.call.abort(cause)
	return cmp.Or(call.Err(), driver.ErrBadConn)
}

func ping(ctx context.Context, conn driver.Conn) error {
	if p, ok := conn.(driver.Pinger); ok {
		return p.Ping(ctx)
	}
	return execute(ctx, conn, queries.Ping)
}
