package sqlconn

import (
	"context"
	"database/sql/driver"
	"io"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// maxLateLogins bounds the logins of one pool that outlast their callers.
	maxLateLogins = 2
	// lateLoginTimeout ends a late login that has no connect timeout of its own.
	lateLoginTimeout = time.Minute
	// spareTime is how long the connection of a late login waits for a caller.
	spareTime = 10 * time.Second
)

// FinishLogins returns a connector whose logins can outlast their callers, and whose next caller gets
// the resulting connection. database/sql gives a login the context of one call, so a pool would
// otherwise stay empty for as long as its logins are slower than the deadlines of its calls.
//
// It starts no login that base would not get anyway. A login that succeeds in time ends the late ones,
// so the server keeps no more sessions than the pool allows. Closing it ends them too, and closes base.
func FinishLogins(base driver.Connector) driver.Connector {
	c := &finisher{Connector: base, late: make(chan struct{}, maxLateLogins), spares: make(chan *login)}
	c.open, c.stop = context.WithCancel(context.Background())
	c.current, c.outdate = context.WithCancel(c.open)
	return c
}

type finisher struct {
	driver.Connector
	open   context.Context // ends with Close
	stop   context.CancelFunc
	late   chan struct{} // a semaphore for the late logins and their waiting connections
	spares chan *login   // unbuffered
	took   atomic.Int64  // the duration of the last successful login

	mu      sync.Mutex
	current context.Context // ends with Close or renew
	outdate context.CancelFunc
}

// A login is one call of the driver's Connect.
type login struct {
	wanted context.Context // finisher.current at its start
	began  time.Time
	cancel context.CancelFunc
	done   chan struct{}
	conn   driver.Conn // valid once done is closed, like err
	err    error
}

// logIn is base.Connect, but also returns when the login began. With FinishLogins, that can be
// before the call. A session that is older than its login shows a pooler; see pooler.RouteOf.
func logIn(ctx context.Context, base driver.Connector) (conn driver.Conn, began time.Time, err error) {
	if f, ok := base.(*finisher); ok {
		return f.connect(ctx)
	}

	began = time.Now()
	conn, err = base.Connect(ctx)
	return conn, began, err
}

func (c *finisher) Connect(ctx context.Context) (driver.Conn, error) {
	conn, _, err := c.connect(ctx)
	return conn, err
}

func (c *finisher) connect(ctx context.Context) (_ driver.Conn, began time.Time, _ error) {
	if err := ctx.Err(); err != nil {
		return nil, time.Time{}, err
	}
	if spare := c.waitingSpare(ctx); spare != nil {
		return spare.conn, spare.began, nil
	}

	// The call does not rely on a late login, which may be waiting for a host that is lost.
	own := c.start(ctx)
	select {
	case <-own.done:
		if own.err == nil {
			c.renew() // This connection may have the place in the pool that a late login has left.
		}
		return own.conn, own.began, own.err
	case spare := <-c.spares:
		go own.discard() // It ends when the driver returns.
		return spare.conn, spare.began, nil
	case <-ctx.Done():
	}

	// A caller must see how long a driver that ignores its context is stuck; see Options.MaxAbandoned.
	if !c.keep(own) {
		own.discard()
	}
	return nil, time.Time{}, ctx.Err()
}

// waitingSpare returns a late login whose connection is waiting and still works, or nil.
func (c *finisher) waitingSpare(ctx context.Context) *login {
	for ctx.Err() == nil {
		select {
		case spare := <-c.spares:
			if pinger, ok := spare.conn.(driver.Pinger); !ok || pinger.Ping(ctx) == nil {
				return spare
			}
			_ = spare.conn.Close()
		default:
			return nil
		}
	}
	return nil
}

// start begins a login that has the values of ctx, and ends with Close.
func (c *finisher) start(ctx context.Context) *login {
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	c.mu.Lock()
	l := &login{wanted: c.current, began: time.Now(), cancel: cancel, done: make(chan struct{})}
	c.mu.Unlock()

	go func() { // It ends when the driver returns.
		defer close(l.done)
		defer cancel()
		defer context.AfterFunc(c.open, cancel)()

		if l.conn, l.err = c.Connector.Connect(ctx); l.err == nil {
			c.took.Store(int64(time.Since(l.began)))
		}
	}()
	return l
}

// keep lets a login go on without its caller, unless maxLateLogins do so already.
func (c *finisher) keep(l *login) bool {
	select {
	case c.late <- struct{}{}:
	default:
		return false
	}

	go func() { // It ends at most spareTime after the login.
		defer func() { <-c.late }()
		defer time.AfterFunc(lateLoginTimeout, l.cancel).Stop()
		defer context.AfterFunc(l.wanted, l.cancel)()
		if <-l.done; l.err != nil {
			return
		}

		if l.wanted.Err() == nil {
			select {
			case c.spares <- l:
				return
			case <-time.After(spareTime):
			case <-l.wanted.Done():
			}
		}
		_ = l.conn.Close()
	}()
	return true
}

// renew keeps the logins that have begun from serving any caller but their own.
func (c *finisher) renew() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.outdate()
	c.current, c.outdate = context.WithCancel(c.open)
}

// discard cancels the login, and waits for its end.
func (l *login) discard() {
	l.cancel()
	if <-l.done; l.err == nil {
		_ = l.conn.Close()
	}
}

// Close is called when the pool closes.
func (c *finisher) Close() error {
	c.stop()
	if closer, ok := c.Connector.(io.Closer); ok {
		return closer.Close()
	}
	return nil
}
