package sqlconn

import (
	"context"
	"database/sql/driver"
	"errors"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nines-go/nines/internal/db/datasource"
	"github.com/nines-go/nines/internal/db/dialect"
	"github.com/nines-go/nines/internal/db/pooler"
	"github.com/nines-go/nines/internal/db/sqlconn/sqlscan"
	"github.com/nines-go/nines/internal/db/stmtcache"
	"github.com/nines-go/nines/internal/sched/cpulag"
)

// Options describes the connections of one pool.
type Options struct {
	Base    driver.Connector
	DSN     string
	Dialect dialect.Dialect

	// Setup prepares each session that is not shared. In each group, the first statement that succeeds
	// is enough.
	Setup [][]string
	// Timeout is the default statement timeout, if it is positive. It requires InFlight.
	Timeout time.Duration
	// Margin returns the time between two inquiries about an overdue call.
	Margin func() time.Duration
	// EndSilent says that the Guard ends calls on silence alone, and so needs OverdueCall.Untimed.
	EndSilent bool
	// Silent is called when a connection has not responded in time. InFlight requires it and Margin.
	Silent func()
	// AliveTimeout returns the timeout of the queries that look for the cause of a failure.
	AliveTimeout func() time.Duration
	// ResumeTimeout returns the timeout of the ping of a transaction that CancelBusy has spared.
	ResumeTimeout func() time.Duration
	// Pooler says that server sessions are shared, so they must be neither changed nor killed.
	Pooler bool
	// Detector finds that out on PostgreSQL. The connectors of one data source should share one.
	Detector *pooler.Detector
	// Probes says that the connections serve only the router's own queries, which change no session.
	Probes bool
	// Plain says that the pool has no router.
	Plain bool
	// Served, if set, is called when a statement outside a transaction or a BEGIN has succeeded behind
	// a pooler, which shows that it hands out sessions.
	Served func()
	// Blocks says that the driver keeps waiting for the server after the context has ended.
	Blocks bool
	// MaxAbandoned stops a blocking driver from dialing while that many connections are stuck.
	MaxAbandoned int
	// AtMostOnce hides driver.ErrBadConn for statements that may have reached the server.
	AtMostOnce bool
	// Replica refuses statements that take locks, which would not exclude the master's sessions.
	Replica bool
	// InFlight tracks the statements of transactions. It is nil for probes and for SQLite.
	InFlight *InFlight

	// Disconnected reports whether err is a connection failure, including the server's notice of
	// one. On MySQL, the session may still turn out to work.
	Disconnected func(err error) bool
	// UnknownOutcome, if set, marks the error of a write that may have been committed.
	UnknownOutcome func(err error) error
	// ChangesSession is set if sessions are read-only. A connection is closed after a transaction
	// that ran a statement for which it returns true.
	ChangesSession func(query string, args []driver.NamedValue) bool
	// Writes, if set, observes the writes. It requires InFlight.
	Writes WriteObserver

	// Connected is called after Setup with the time that the login took. It may query conn. An
	// error fails the dial. It must be set together with InFlight.
	Connected func(ctx context.Context, conn *Conn, login time.Duration) (Guard, error)
	// Refused, if set, is called when a dial fails before the caller's context has ended.
	Refused func(err error)
}

// Guard decides which calls one connection may serve.
type Guard interface {
	// Admit is called for BEGIN and before each statement outside a transaction, including its own.
	// An error is returned to the caller unchanged, and the statement is not sent.
	Admit(ctx context.Context) error
	// Overdue returns the Inquiry about a call. It must not block, and is called on another
	// goroutine.
	Overdue(call OverdueCall) Inquiry
	// Close is called once, when the connection is closed.
	Close()
}

// Connector opens the connections of one pool. Its Options must not change after the first Connect.
type Connector struct {
	Options
	classes     sqlscan.Cache
	timings     timingCache
	readTimeout time.Duration // of the MySQL driver, or zero
	killing     chan struct{} // a semaphore for kill
	server      stmtcache.Server

	lostAt    atomic.Int64                 // when a connection last failed during a statement, in Unix nanoseconds
	blocked   sync.WaitGroup               // never waited for, since that could mean waiting for a frozen server
	abandoned atomic.Pointer[atomic.Int64] // replaced by ForgetAbandoned
	renewals  atomic.Uint64

	retire  sync.Once
	retired chan struct{} // closed by Retire
}

// NewConnector returns a Connector. It does no I/O.
func NewConnector(opts Options) *Connector {
	c := &Connector{Options: opts, killing: make(chan struct{}, 1), retired: make(chan struct{})}
	c.abandoned.Store(new(atomic.Int64))
	c.classes.Dialect = c.Dialect
	if c.Detector == nil {
		c.Detector = pooler.NewDetector()
	}
	if c.Dialect == dialect.MySQL {
		c.readTimeout = readTimeoutOf(c.DSN)
	}
	return c
}

// Abandoned returns the number of connections that are stuck in calls whose callers have returned.
func (c *Connector) Abandoned() int { return int(c.abandoned.Load().Load()) }

// ForgetAbandoned stops counting the connections that are open now towards MaxAbandoned, even if
// they get stuck later. Dead connections must not keep the pool from a server that responds again.
func (c *Connector) ForgetAbandoned() { c.abandoned.Store(new(atomic.Int64)) }

// Renew keeps the connections that are open now from being used again. It requires InFlight.
func (c *Connector) Renew() {
	if f, ok := c.Base.(*finisher); ok {
		f.renew()
	}
	c.renewals.Add(1)
}

// DialTimeout bounds a dial. database/sql dials for waiting calls one at a time and without a
// deadline, so a frozen server would block them all.
const DialTimeout = 10 * time.Second

// Connect opens a connection and sets its session up.
func (c *Connector) Connect(ctx context.Context) (driver.Conn, error) {
	began := time.Now()
	conn, err := c.connect(ctx)
	if err != nil && ctx.Err() != nil && errors.Is(err, context.Canceled) {
		err = ctx.Err() // the children of a detached context do not report its deadline
	}
	if err != nil {
		timedOut := ctx.Err() == nil && time.Since(began) >= DialTimeout
		gaveUp := !timedOut && hasTimeLeft(ctx) && errors.Is(err, context.DeadlineExceeded)
		err = &DialError{TimedOut: timedOut, DriverTimedOut: gaveUp, text: datasource.Explain(c.Dialect, c.DSN, err), err: err}
		if c.Refused != nil && ctx.Err() == nil {
			c.Refused(err)
		}
		return nil, err
	}
	return conn, nil
}

// hasTimeLeft also reads the deadline, because a socket can notice that before the context does.
func hasTimeLeft(ctx context.Context) bool {
	if deadline, ok := ctx.Deadline(); ok && time.Until(deadline) <= 0 {
		return false
	}
	return ctx.Err() == nil
}

// connect dials, runs Options.Setup and initializes the connection, all within DialTimeout.
func (c *Connector) connect(ctx context.Context) (driver.Conn, error) {
	ctx, cancel := cpulag.WithTimeout(WithTimeout(untracked(ctx), 0), DialTimeout)
	defer cancel()

	began := time.Now()
	conn, dialedAt, err := c.dial(ctx)
	if err != nil {
		return nil, err
	}
	login := time.Since(began)
	if f, ok := c.Base.(*finisher); ok {
		login = max(login, time.Duration(f.took.Load())) // Another caller may have begun it.
	}

	shared, err := c.adaptToPooler(ctx, conn, dialedAt)
	if err != nil {
		return nil, err
	}

	setup := c.Setup
	if shared && c.Dialect != dialect.SQLite {
		setup = nil
	}
	for _, group := range setup {
		for i, stmt := range group {
			if err = execute(ctx, conn, stmt); err == nil {
				break
			}
			if Lost(err) || ctx.Err() != nil || i == len(group)-1 {
				_ = conn.Close()
				return nil, err
			}
		}
	}

	if wrapped, ok := conn.(*Conn); ok && c.InFlight != nil {
		if err := wrapped.init(ctx, login); err != nil {
			_ = wrapped.Close()
			return nil, err
		}
	}
	return conn, nil
}

// init prepares a new connection of a pool.
func (c *Conn) init(ctx context.Context, login time.Duration) (err error) {
	if !c.shared {
		if err := c.initTimeout(ctx); err != nil {
			return err
		}
		if c.pool.Dialect == dialect.MySQL {
			c.session, _ = describeSession(ctx, c, "CONNECTION_ID()") // a proxy may refuse
		}
	}

	if c.pool.Connected != nil {
		guard, err := c.pool.Connected(ctx, c, login)
		if err != nil {
			return err
		}
		c.guard = guard
		c.watchdog.guard = guard
	}

	c.timeoutsApply = true
	c.unused = true
	c.renewals = c.pool.renewals.Load()
	return ctx.Err()
}

// dial opens the driver's connection, and returns when its login began. It wraps the connection in a
// Conn, unless the driver honors contexts and the pool has no InFlight.
func (c *Connector) dial(ctx context.Context) (_ driver.Conn, began time.Time, _ error) {
	if !c.Blocks {
		conn, began, err := logIn(ctx, c.Base)
		if err != nil || c.InFlight == nil {
			return conn, began, err
		}
		return &Conn{base: conn, pool: c, stuck: c.abandoned.Load(), checked: time.Now().UnixNano()}, began, nil
	}

	if c.Abandoned() >= c.MaxAbandoned {
		return nil, time.Time{}, ErrHung
	}

	// If ctx ends first, the goroutine closes the connection once the dial returns.
	type result struct {
		conn  driver.Conn
		began time.Time
		err   error
	}
	abandoned := c.abandoned.Load()
	done := make(chan result)
	left := make(chan struct{})

	c.blocked.Go(func() {
		conn, began, err := logIn(ctx, c.Base)
		defer func() {
			select {
			case <-left:
				abandoned.Add(-1)
			default:
			}
		}()

		select {
		case done <- result{conn, began, err}:
		case <-left:
			if err == nil {
				conn.Close()
			}
		}
	})

	select {
	case r := <-done:
		if r.err != nil {
			return nil, time.Time{}, r.err
		}
		return &Conn{base: r.conn, pool: c, stuck: c.abandoned.Load(), checked: time.Now().UnixNano()}, r.began, nil
	case <-ctx.Done():
		abandoned.Add(1)
		close(left)
		return nil, time.Time{}, ctx.Err()
	}
}

// Driver returns the driver of the data source.
func (c *Connector) Driver() driver.Driver { return c.Base.Driver() }

// Close is called when the pool closes.
func (c *Connector) Close() error {
	if cl, ok := c.Base.(io.Closer); ok {
		return cl.Close()
	}
	return nil
}
