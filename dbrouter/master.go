package dbrouter

import (
	"context"
	"database/sql"
	"errors"
	"time"

	"github.com/jmoiron/sqlx"

	"github.com/nines-go/nines/dbrouter/internal/sqlconn"
	"github.com/nines-go/nines/internal/dialect"
)

// Master runs statements on the master. It has the methods of sqlx.DB, stays valid across failover,
// Reconfigure and Recycle, and is safe for concurrent use. For prepared statements, or for code that
// needs a *sql.DB, use [Master.DB].
//
// A call is retried only if it has certainly had no effect: when its pool was just replaced and, for
// up to Config.MasterWait, when the master refuses connections or has become read-only. If the
// connection is lost during a statement, the error matches ErrUnknownOutcome.
//
// CALL, PostgreSQL's DO and strings of several statements can commit a part of their work before the
// master refuses the rest. Such a refusal is not retried and is ErrUnknownOutcome. Run them in
// [Router.RunTx] to have them survive a switchover.
type Master struct {
	r          *Router
	db, routed handleSlot // of Master.DB and Router.DB
}

// write is one call of a Master.
type write struct {
	m      *Master
	t      *topology
	s      *source // its master
	tr     *track  // of the session, or nil
	query  string
	result result
	again  int
	began  time.Time
	until  time.Time     // how long it waits for a master; zero: not yet known
	waited bool          // for a master
	flight *sqlconn.Call // what ties it to its master, or nil

	onlyReads bool // the call is known not to write
	resent    int
}

// maxResends bounds how often a read is sent again after the master was lost during it. The read
// itself may be what crashes the server.
const maxResends = 2

// result is what a call leaves to its caller.
type result int

const (
	resultNone result = iota // what it does has happened when it returns
	resultRows
	resultTx
	resultConn
)

// unsent reports whether a call that has failed with a fault has certainly done nothing.
func (c *write) unsent(f Fault, err error) bool {
	if c.result == resultTx || c.result == resultConn || unsent(c.t.dialect, c.query, f, err) {
		return true
	}
	c.resent++
	return c.onlyReads && c.resent <= maxResends
}

func (m *Master) begin(ctx context.Context, res result, query string) write {
	c := write{m: m, t: m.r.top.Load(), tr: m.r.trackOf(ctx), query: query, result: res}
	if c.t.timed {
		c.began = time.Now()
	}
	return c
}

// on returns the source of the next attempt. It waits while an old master is being drained.
func (c *write) on(ctx context.Context) (*sqlx.DB, error) {
	for {
		c.s = c.t.master
		if c.t.refuse != nil && !c.onlyReads {
			return nil, c.t.refuse
		}
		if c.t.hold == nil || c.onlyReads {
			return c.s.db, nil
		}
		select {
		case <-c.t.hold:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
		if t := c.m.r.top.Load(); t != c.t {
			c.t = t
		} else {
			return c.s.db, nil
		}
	}
}

// tied returns the context of an attempt, which ends when its master is fenced or abandoned.
func (c *write) tied(ctx context.Context) context.Context {
	switch {
	case c.t.dialect == dialect.SQLite:
		return ctx
	case c.result == resultRows:
		c.flight = c.s.flights.LeaseRows(ctx)
	case c.result == resultTx:
		c.flight = c.s.flights.Lease(ctx)
	default:
		c.flight = c.s.flights.Begin(ctx)
	}
	return c.flight
}

// land is the end of an attempt; it returns why the router has cancelled one that failed, if it has. Rows and transactions end their lease.
func (c *write) land(err error) (cut error) {
	if c.flight != nil && (err != nil || c.result == resultNone || c.result == resultConn) {
		cut = c.flight.End()
	}
	c.flight = nil
	return cut
}

// next reports whether the call did not begin, because its pool was replaced or the master is away, and should be made again.
func (c *write) next(ctx context.Context, err *error) bool {
	cut := c.land(*err)
	if *err == nil {
		return false
	}
	r := c.m.r
	if (*err).Error() == closedText {
		if c.s.retired.Load() && c.again < 10 {
			c.again++
			c.t = r.top.Load()
			return true
		}
		*err = r.closedError(*err)
		return false
	}
	if over(ctx) {
		c.s.suspect()
		return false
	}
	fault := c.t.masterFault(*err)
	if cut != nil {
		if c.unsent(fault, *err) {
			c.t = r.top.Load()
			return true
		}
		*err = unknown(cut)
		return false
	}
	switch fault {
	case FaultConnection:
		c.s.counts.failed.Add(1)
		r.condemn(c.s, *err)
	case FaultReadOnly:
		c.s.counts.failed.Add(1)
		r.condemn(c.s, *err)
		c.s.note(errNoMaster)
		c.s.dropIdle(c.t.cfg) // they lead to a server that was the master; new ones, as those of the probes, may lead to the one that is
	default:
		*err = markPartial(c.t.dialect, c.query, *err)
		return false
	}
	if !c.unsent(fault, *err) {
		if fault == FaultReadOnly {
			*err = &partialError{*err}
		} else if c.result == resultNone {
			*err = unknown(*err)
		}
		return false
	}
	return c.masterComes(ctx)
}

// masterPause is the least time between two attempts of one call on a master that refuses it.
const masterPause = 5 * time.Millisecond

// masterComes waits until another master has taken over, or the one there accepts writes again; it reports whether it did in time.
func (c *write) masterComes(ctx context.Context) bool {
	r := c.m.r
	if c.t.cfg.MasterWait <= 0 || c.t.dialect == dialect.SQLite || !c.until.IsZero() && time.Now().After(c.until) {
		return false
	}
	since, found := r.hunted()
	// For all calls alike: they do not pile up behind a master that does not come.
	if until := since.Add(c.t.cfg.MasterWait); c.until.IsZero() || until.Before(c.until) {
		c.until = until
	}
	timer := time.NewTimer(time.Until(c.until))
	defer timer.Stop()
	if c.waited {
		select {
		case <-time.After(masterPause): // it was said to be there, and was not for us
		case <-ctx.Done():
			return false
		}
	}
	c.waited = true
	select {
	case <-c.t.gone:
	case <-found:
	case <-timer.C:
		return false
	case <-ctx.Done():
		return false
	}
	c.t = r.top.Load()
	return !c.t.closed
}

func (c *write) end(ctx context.Context, query string, args []any, err error) error {
	if c.tr != nil && c.onlyReads {
		c.tr.readOn(c.s)
	} else if c.tr != nil {
		c.tr.did()
	}
	if c.t.timed {
		c.m.r.observeCall(ctx, c.t, c.s, query, args, c.began, err)
	}
	return err
}

// DriverName returns the name of the driver.
func (m *Master) DriverName() string { return m.r.top.Load().cfg.DriverName }

// Rebind rewrites the ? of a query into the driver's placeholders.
func (m *Master) Rebind(query string) string { return m.r.top.Load().master.db.Rebind(query) }

// MaxOpenConns returns the size of the master's pool: Config.MaxOpenConns, or 1 on SQLite.
func (m *Master) MaxOpenConns() int { return m.r.top.Load().master.db.Stats().MaxOpenConnections }

// BindNamed rewrites a query with named parameters for the driver, like sqlx.DB.BindNamed.
func (m *Master) BindNamed(query string, arg any) (string, []any, error) {
	return m.r.top.Load().master.db.BindNamed(query, arg)
}

// Generation returns a number that changes when the master's pool is replaced. A program that holds
// a connection for a long time should then close it and take a new one.
func (m *Master) Generation() uint64 { return m.r.top.Load().generation }

// PingContext checks that the master responds. Unlike other calls, it does not wait for a failover.
func (m *Master) PingContext(ctx context.Context) error {
	c := m.begin(context.Background(), resultConn, "") // no write
	c.until = time.Now()
	ctx, cancel := c.t.timeout(ctx)
	defer cancel()
	for {
		c.s = c.t.master
		err := c.s.db.PingContext(ctx)
		if !c.next(ctx, &err) {
			return c.end(ctx, "ping", nil, err)
		}
	}
}

// run calls fn, whose work is done when it returns, on the master.
func (m *Master) run(ctx context.Context, query string, args []any, fn func(ctx context.Context, db *sqlx.DB) error) error {
	c := m.begin(ctx, resultNone, query)
	ctx, cancel := c.t.timeout(ctx)
	defer cancel()
	defer c.land(nil) // when a Valuer panics
	for {
		db, err := c.on(ctx)
		if err == nil {
			err = fn(c.tied(ctx), db)
		}
		if !c.next(ctx, &err) {
			return c.end(ctx, query, args, err)
		}
	}
}

// start calls fn, whose result outlives it, on the master.
func (m *Master) start(ctx context.Context, res result, what string, args []any, fn func(ctx context.Context, db *sqlx.DB, tr *track) error) error {
	c := m.begin(ctx, res, what)
	ctx = c.t.resultTimeout(ctx, res)
	for {
		db, err := c.on(ctx)
		if err == nil {
			err = fn(c.tied(ctx), db, c.tr)
		}
		if !c.next(ctx, &err) {
			return c.end(ctx, what, args, err)
		}
	}
}

// ExecContext runs a statement.
func (m *Master) ExecContext(ctx context.Context, query string, args ...any) (res sql.Result, err error) {
	err = m.run(ctx, query, args, func(ctx context.Context, db *sqlx.DB) error {
		var err error
		res, err = db.ExecContext(ctx, query, args...)
		return err
	})
	return res, err
}

// NamedExecContext runs a statement with named parameters.
func (m *Master) NamedExecContext(ctx context.Context, query string, arg any) (res sql.Result, err error) {
	err = m.run(ctx, query, []any{arg}, func(ctx context.Context, db *sqlx.DB) error {
		var err error
		res, err = db.NamedExecContext(ctx, query, arg)
		return err
	})
	return res, err
}

// GetContext reads one row into dest.
func (m *Master) GetContext(ctx context.Context, dest any, query string, args ...any) error {
	return m.run(ctx, query, args, func(ctx context.Context, db *sqlx.DB) error { return db.GetContext(ctx, dest, query, args...) })
}

// SelectContext reads all rows into dest.
func (m *Master) SelectContext(ctx context.Context, dest any, query string, args ...any) error {
	return m.run(ctx, query, args, func(ctx context.Context, db *sqlx.DB) error { return db.SelectContext(ctx, dest, query, args...) })
}

// QueryContext reads rows.
func (m *Master) QueryContext(ctx context.Context, query string, args ...any) (res *sql.Rows, err error) {
	err = m.start(ctx, resultRows, query, args, func(ctx context.Context, db *sqlx.DB, tr *track) error {
		var err error
		if res, err = db.QueryContext(ctx, query, args...); err == nil && tr != nil {
			pin(tr, res)
		}
		return err
	})
	return res, err
}

// QueryxContext reads rows.
func (m *Master) QueryxContext(ctx context.Context, query string, args ...any) (res *sqlx.Rows, err error) {
	err = m.start(ctx, resultRows, query, args, func(ctx context.Context, db *sqlx.DB, tr *track) error {
		var err error
		if res, err = db.QueryxContext(ctx, query, args...); err == nil && tr != nil {
			pin(tr, res.Rows)
		}
		return err
	})
	return res, err
}

// QueryRowContext reads one row.
func (m *Master) QueryRowContext(ctx context.Context, query string, args ...any) (row *sql.Row) {
	err := m.start(ctx, resultRows, query, args, func(ctx context.Context, db *sqlx.DB, tr *track) error {
		row = db.QueryRowContext(ctx, query, args...)
		if row.Err() == nil && tr != nil {
			pin(tr, row)
		}
		return row.Err()
	})
	if err != nil && (row == nil || row.Err() == nil || row.Err().Error() == closedText || errors.Is(err, ErrUnknownOutcome)) {
		row = m.r.top.Load().master.db.QueryRowContext(refused{ctx, err}, query, args...)
	}
	return row
}

// QueryRowxContext reads one row.
func (m *Master) QueryRowxContext(ctx context.Context, query string, args ...any) (row *sqlx.Row) {
	err := m.start(ctx, resultRows, query, args, func(ctx context.Context, db *sqlx.DB, tr *track) error {
		row = db.QueryRowxContext(ctx, query, args...)
		if row.Err() == nil && tr != nil {
			pin(tr, row)
		}
		return row.Err()
	})
	if err != nil && (row == nil || row.Err() == nil || row.Err().Error() == closedText || errors.Is(err, ErrUnknownOutcome)) {
		row = m.r.top.Load().master.db.QueryRowxContext(refused{ctx, err}, query, args...)
	}
	return row
}

// BeginTx begins a transaction. Reconfigure and Recycle do not interrupt it.
func (m *Master) BeginTx(ctx context.Context, opts *sql.TxOptions) (res *sql.Tx, err error) {
	err = m.start(ctx, resultTx, "BEGIN", nil, func(ctx context.Context, db *sqlx.DB, tr *track) error {
		var err error
		if res, err = db.BeginTx(ctx, opts); err == nil && tr != nil && (opts == nil || !opts.ReadOnly) {
			pin(tr, res)
		}
		return err
	})
	return res, err
}

// BeginTxx is like BeginTx but returns a *sqlx.Tx.
func (m *Master) BeginTxx(ctx context.Context, opts *sql.TxOptions) (*sqlx.Tx, error) {
	tx, _, err := m.beginTxx(ctx, opts, true)
	return tx, err
}

// beginTxx pins the session to the transaction's end when that will not be seen. tied is the context of the transaction.
func (m *Master) beginTxx(ctx context.Context, opts *sql.TxOptions, unseen bool) (res *sqlx.Tx, tied context.Context, err error) {
	err = m.start(ctx, resultTx, "BEGIN", nil, func(ctx context.Context, db *sqlx.DB, tr *track) error {
		var err error
		tied = ctx
		if res, err = db.BeginTxx(ctx, opts); err == nil && tr != nil && unseen && (opts == nil || !opts.ReadOnly) {
			pin(tr, res.Tx)
		}
		return err
	})
	return res, tied, err
}

// Conn reserves a connection until it is closed. The connection stays on its server across
// Reconfigure, Recycle and failover; see [Master.Generation]. Use [Raw] to reach the driver.
func (m *Master) Conn(ctx context.Context) (res *sql.Conn, err error) {
	err = m.start(ctx, resultConn, "connect", nil, func(ctx context.Context, db *sqlx.DB, tr *track) error {
		var err error
		if res, err = db.DB.Conn(ctx); err == nil && tr != nil {
			pin(tr, res)
		}
		return err
	})
	return res, err
}

// Connx is like Conn but returns a *sqlx.Conn.
func (m *Master) Connx(ctx context.Context) (res *sqlx.Conn, err error) {
	err = m.start(ctx, resultConn, "connect", nil, func(ctx context.Context, db *sqlx.DB, tr *track) error {
		var err error
		if res, err = db.Connx(ctx); err == nil && tr != nil {
			pin(tr, res.Conn)
		}
		return err
	})
	return res, err
}

// MarkWritten makes later reads and tokens of the session of ctx cover everything that the master
// has committed so far. Call it after a write that was made without the session's context, for
// example by a batching goroutine or another service. It does nothing if ctx has no session.
func (r *Router) MarkWritten(ctx context.Context) {
	if tr := r.trackOf(ctx); tr != nil {
		tr.did()
	}
}
