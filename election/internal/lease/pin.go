package lease

import (
	"context"
	"database/sql"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nines-go/nines/internal/connbudget"
)

// Pin provides the connection for a series of calls, one call at a time. If Pinned is set, it keeps
// one connection between the calls. Otherwise each call takes one from share, or else from the pool.
type Pin struct {
	DB     DB
	Pinned bool

	mu          sync.Mutex
	share       *connbudget.Share
	conn        *sql.Conn
	gen         uint64         // the Generation of the pool that conn came from
	keepOldPool bool           // keep conn even if the pool is replaced
	closed      bool           // a late call must not pin another connection
	connNumber  uint64         // counts the connections taken; conn is the latest
	calls       sync.WaitGroup // the goroutines of calls, which may outlive their context
}

// driverGrace is how long a call is awaited after its context has ended.
const driverGrace = 100 * time.Millisecond

// errStuck reports that a call was abandoned because it outlasted its context. Its statements may
// still take effect.
var errStuck = errors.New("the database driver did not return in time")

// withConn runs fn on the connection of p. If fn fails, a pinned connection is discarded, because
// its state is unknown.
//
// A driver may return late or never if the network drops packets; lib/pq, for example, sends a
// cancel request and waits for the server. withConn then abandons the call and returns errStuck,
// and the next call gets a new connection.
func withConn[T any](ctx context.Context, p *Pin, fn func(c *sql.Conn) (T, error)) (T, error) {
	return withNumberedConn(ctx, p, func(c *sql.Conn, _ uint64) (T, error) { return fn(c) })
}

// withNumberedConn is like withConn, and also passes fn a number that changes whenever the
// connection does.
func withNumberedConn[T any](ctx context.Context, p *Pin, fn func(c *sql.Conn, n uint64) (T, error)) (T, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if err := ctx.Err(); err != nil { // the connection is still good
		return *new(T), err
	}
	if p.closed {
		return *new(T), sql.ErrConnDone
	}
	if p.share != nil {
		return withSharedConn(ctx, p.share, fn)
	}
	gen := connbudget.Generation(p.DB)
	if p.conn != nil && p.gen != gen && !p.keepOldPool {
		discard(p.conn, p.Pinned)
		p.conn = nil
	}
	if p.conn == nil {
		p.connNumber++
		p.gen = gen
	}
	n := p.connNumber
	type result struct {
		conn *sql.Conn
		v    T
		err  error
	}
	done := make(chan result, 1)
	var decided atomic.Bool // set by the call when it ends, or by the caller when it gives up
	conn := p.conn
	p.conn = nil
	p.calls.Go(func() {
		r := result{conn: conn}
		if r.conn == nil {
			r.conn, r.err = p.DB.Conn(ctx)
		}
		if r.err == nil {
			r.v, r.err = fn(r.conn, n)
		}
		if decided.CompareAndSwap(false, true) {
			done <- r
		} else if r.conn != nil {
			discard(r.conn, p.Pinned || errors.Is(r.err, errDirty))
		}
	})
	late, stop := afterGrace(ctx)
	defer stop()
	var r result
	select {
	case r = <-done:
	case <-late:
		if decided.CompareAndSwap(false, true) {
			var none T
			return none, errors.Join(errStuck, ctx.Err())
		}
		r = <-done
	}
	switch {
	case r.conn == nil:
	case r.err == nil && p.Pinned:
		p.conn = r.conn
	case r.err == nil:
		r.conn.Close()
	default:
		discard(r.conn, p.Pinned || errors.Is(r.err, errDirty))
	}
	return r.v, r.err
}

func withSharedConn[T any](ctx context.Context, share *connbudget.Share, fn func(*sql.Conn, uint64) (T, error)) (T, error) {
	var v, none T
	c, err := share.Take(ctx)
	if err != nil {
		return none, err
	}
	err = Bounded(ctx, func(context.Context) (err error) {
		if v, err = fn(c.Conn, c.Number); connbudget.Survives(err) && !errors.Is(err, errDirty) {
			c.Release()
		} else {
			c.Discard()
		}
		return err
	})
	if errors.Is(err, errStuck) {
		return none, err
	}
	return v, err
}

// afterGrace returns a channel that is closed driverGrace after ctx has ended.
func afterGrace(ctx context.Context) (late <-chan struct{}, stop func() bool) {
	c := make(chan struct{})
	return c, context.AfterFunc(ctx, func() { time.AfterFunc(driverGrace, func() { close(c) }) })
}

// Bounded runs fn, and abandons it if it has not returned shortly after ctx has ended. This
// protects the caller from a driver that waits for an unresponsive network.
func Bounded(ctx context.Context, fn func(ctx context.Context) error) error {
	done := make(chan error, 1)
	var wg sync.WaitGroup
	wg.Go(func() { done <- fn(ctx) })
	late, stop := afterGrace(ctx)
	defer stop()
	select {
	case err := <-done:
		return err
	case <-late:
		return errors.Join(errStuck, ctx.Err())
	}
}

// setKeepOldPool sets whether the connection is kept when its pool is replaced.
func (p *Pin) setKeepOldPool(on bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.keepOldPool = on
}

// discard gives up c. If bad is set, c may hold locks or changed settings, so its session is ended
// instead of being returned to the pool.
func discard(c *sql.Conn, bad bool) {
	if bad {
		connbudget.Discard(c)
	}
	c.Close()
}

// close makes later calls fail.
func (p *Pin) close() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed = true
	if p.share != nil {
		p.share.Close()
	}
}

// returnToPool gives up the connection and leaves its session open for reuse.
func (p *Pin) returnToPool() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.conn != nil {
		p.conn.Close()
		p.conn = nil
	}
}

// Discard gives up the connection. If it was pinned, its session ends.
func (p *Pin) Discard() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.conn != nil {
		discard(p.conn, p.Pinned)
		p.conn = nil
	}
}
