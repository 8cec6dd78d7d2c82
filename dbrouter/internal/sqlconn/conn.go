package sqlconn

import (
	"bytes"
	"context"
	"database/sql/driver"
	"errors"
	"io"
	"sync/atomic"
	"time"

	"github.com/nines-go/nines/dbrouter/internal/sqlscan"
	"github.com/nines-go/nines/dbrouter/internal/statement"
	"github.com/nines-go/nines/internal/dialect"
)

// grace is how long a driver has to return by itself after the context has ended.
const grace = 100 * time.Millisecond

// Conn wraps a driver's connection and corrects these behaviors:
//
//   - lib/pq keeps waiting for a frozen server after the context has ended, as does
//     go-sql-driver/mysql in COMMIT, ROLLBACK and when rows are closed early. Such calls run in a
//     goroutine, which closes the connection if the caller has abandoned it.
//   - lib/pq and pgx may return driver.ErrBadConn after a statement was sent, on which database/sql
//     would repeat a write.
//   - lib/pq begins transactions as READ WRITE, overriding default_transaction_read_only.
//   - A transaction on a replica can make its session writable, so the connection is closed after
//     a transaction that did more than read.
//   - database/sql ends a canceled transaction only after its current statement, which has its own
//     context. Each statement of a transaction is therefore tracked as a Call.
type Conn struct {
	base      driver.Conn
	c         *Connector
	guard     Guard       // or nil
	abandoned atomic.Bool // base belongs to a goroutine whose caller has returned
	rows      atomic.Bool // rows are open that another statement would disturb

	// These need no lock, because database/sql makes one call at a time.
	checked int64      // when the connection was last known to work, in Unix nanoseconds
	tx      *guardedTx // the open transaction, or nil
	discard bool       // the session has changed or ended, and must not be reused

	exposed  bool   // Unwrap has been called since the connection left the pool
	renewals uint64 // Connector.renewals when the connection was opened

	ahead     *asyncRows // the open rows that use base, if they are of this type; or nil
	streaming bool       // guardedRows are open and have not reached their end
	dropped   bool       // the driver has closed the connection because of the program's input

	limited      bool // statement timeouts apply: the connection is a pool's, and is set up
	timeout      serverTimeout
	session      string    // MySQL's response to sessionQuery, or ""
	waitingSince time.Time // see startWait

	stmts map[*sharedStmt]*guardedStmt
	swept uint64 // stmtsClosed at the last sweep
}

// admit consults the guard, except within a transaction.
func (p *Conn) admit(ctx context.Context) error {
	if p.guard == nil || p.tx != nil {
		return nil
	}
	return p.guard.Admit(withoutLease(ctx))
}

// run calls fn and abandons it if it outlasts ctx by more than grace. After an error, the caller
// must not read the variables that fn sets.
func (p *Conn) run(ctx context.Context, fn func()) error { return p.call(ctx, p.c.Blocks, fn) }

// call is like run. blocks says whether fn may keep waiting after ctx has ended.
func (p *Conn) call(ctx context.Context, blocks bool, fn func()) error {
	if p.abandoned.Load() {
		return driver.ErrBadConn
	}
	if p.busy(ctx) {
		return errRowsOpen
	}
	if ctx.Done() == nil || !blocks {
		fn()
		p.used(ctx)
		return nil
	}
	finished := make(chan struct{})
	p.c.blocked.Go(func() { fn(); close(finished) })
	return p.await(ctx, finished)
}

// busy reports whether open rows keep the connection from running another statement.
func (p *Conn) busy(ctx context.Context) bool {
	if p.ahead != nil && p.ahead.setAside(ctx) {
		p.ahead = nil
	}
	return p.ahead != nil || p.rows.Load()
}

// used discards the connection if ctx ended during a call. pgx closes such a connection but only
// reports that on its next use, and several of those in a row would look like a dead server.
func (p *Conn) used(ctx context.Context) {
	if ctx.Err() != nil {
		p.discard = true
	}
}

// await waits for a goroutine that uses the connection.
func (p *Conn) await(ctx context.Context, finished <-chan struct{}) error {
	select {
	case <-finished:
		return nil
	case <-ctx.Done():
	}
	t := time.NewTimer(grace)
	defer t.Stop()
	select {
	case <-finished:
		return nil
	case <-t.C:
	}
	p.abandon(finished)
	return ctx.Err()
}

func (p *Conn) abandon(finished <-chan struct{}) {
	if !p.abandoned.Swap(true) {
		p.c.abandoned.Add(1)
		p.c.blocked.Go(func() { <-finished; p.base.Close(); p.c.abandoned.Add(-1) })
	}
}

func (p *Conn) Close() error {
	if p.guard != nil {
		p.guard.Close()
		p.guard = nil
	}
	if p.abandoned.Load() {
		return nil
	}
	return p.base.Close()
}

// Unwrap returns the driver's own connection.
func (p *Conn) Unwrap() driver.Conn {
	p.exposed = true
	return p.base
}

func (p *Conn) Prepare(query string) (driver.Stmt, error) {
	return p.PrepareContext(context.Background(), query)
}

func (p *Conn) PrepareContext(ctx context.Context, query string) (driver.Stmt, error) {
	if p.c.Dialect == dialect.Postgres && p.tx != nil && statement.Copy(query) { // lib/pq starts it here
		if err := p.limitOnServer(ctx); err != nil {
			return nil, p.auditResult(ctx, err)
		}
	}
	ctx, l := p.track(ctx, 0)
	defer l.End()
	var st driver.Stmt
	var err error
	if e := p.run(ctx, func() { st, err = prepare(ctx, p.base, query) }); e != nil {
		return nil, p.auditResult(ctx, e)
	}
	if err != nil && p.c.Dialect == dialect.MySQL {
		err = p.attribute(ctx, query, err)
	}
	if err != nil {
		return nil, p.auditResult(ctx, p.unsent(ctx, err))
	}
	return &guardedStmt{base: st, conn: p, query: query}, nil
}

func (p *Conn) Ping(ctx context.Context) error {
	b, ok := p.base.(driver.Pinger)
	if !ok {
		return nil
	}
	var err error
	if e := p.run(ctx, func() { err = b.Ping(ctx) }); e != nil {
		return e
	}
	return err
}

// Exec serves programs that use driver.Execer in sql.Conn.Raw, as go-sql-driver/mysql advises.
func (p *Conn) Exec(query string, args []driver.Value) (driver.Result, error) {
	return p.ExecContext(context.Background(), query, Named(args))
}

// Query is the counterpart of Exec for driver.Queryer.
func (p *Conn) Query(query string, args []driver.Value) (driver.Rows, error) {
	return p.QueryContext(context.Background(), query, Named(args))
}

// Named returns positional arguments in the form that the methods with a context take.
func Named(args []driver.Value) []driver.NamedValue {
	named := make([]driver.NamedValue, len(args))
	for i, v := range args {
		named[i] = driver.NamedValue{Ordinal: i + 1, Value: v}
	}
	return named
}

func (p *Conn) ExecContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Result, error) {
	b, ok := execerOf(p.base)
	if !ok {
		return nil, driver.ErrSkip
	}
	ctx, l, err := p.start(ctx, query, args)
	if err != nil {
		return nil, err
	}
	defer l.End()
	return p.exec(ctx, query, func() (driver.Result, error) { return b.ExecContext(ctx, query, args) })
}

// exec sends a statement that returns no rows, after start.
func (p *Conn) exec(ctx context.Context, query string, send func() (driver.Result, error)) (driver.Result, error) {
	commits := p.commits(ctx, query, true)
	if commits {
		defer p.wrote()
	}
	var res driver.Result
	var err error
	if e := p.run(ctx, func() { res, err = send() }); e != nil {
		return nil, p.auditResult(ctx, e)
	}
	if err == nil && commits {
		err = p.confirm(ctx)
	}
	return res, p.auditResult(ctx, p.executed(ctx, query, err))
}

func (p *Conn) QueryContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Rows, error) {
	if _, ok := queryerOf(p.base); !ok {
		return nil, driver.ErrSkip
	}
	return p.query(ctx, nil, query, args)
}

// start is called before a statement is sent. Its results are those of track.
func (p *Conn) start(ctx context.Context, query string, args []driver.NamedValue) (_ context.Context, l *Call, err error) {
	p.noteSession(query, args)
	if p.c.Replica && p.c.classes.NeedsMaster(query) && sqlscan.Locks(p.c.Dialect, query) {
		return nil, nil, errReplicaLock
	}
	if err := p.admit(ctx); err != nil {
		return nil, nil, err
	}
	var timeout time.Duration
	if p.limited {
		if timeout, err = p.limit(ctx, query); err != nil {
			return nil, nil, p.auditResult(ctx, err)
		}
	}
	ctx, l = p.track(ctx, timeout)
	p.auditStatement(ctx, query)
	p.copyArgs(ctx, args)
	p.startWait()
	return ctx, l, nil
}

// track returns the context for a statement. In a transaction, or if timeout shortens the deadline,
// that is a new Call, which must be ended with the statement.
func (p *Conn) track(ctx context.Context, timeout time.Duration) (context.Context, *Call) {
	var stop context.CancelFunc
	if timeout > 0 {
		if at, ok := ctx.Deadline(); !ok || time.Until(at) > timeout {
			ctx, stop = context.WithTimeout(ctx, timeout)
		}
	}
	if p.tx == nil && stop == nil || p.c.InFlight == nil {
		return ctx, nil
	}
	l := p.c.InFlight.Lease(ctx)
	l.stop = stop
	if p.tx != nil {
		if cause := p.tx.lease.Aborted(); cause != nil {
			l.cancel(cause)
		}
	}
	return l, l
}

// noteSession notes a statement that may have changed the session, in a transaction on a replica.
func (p *Conn) noteSession(query string, args []driver.NamedValue) {
	if p.tx != nil && p.c.ChangesSession != nil && !p.discard {
		p.discard = p.c.ChangesSession(query, args)
	}
}

// executed returns the error to report for query. With rejectReadOnly, the MySQL driver turns a
// refusal into driver.ErrBadConn, on which database/sql would repeat a partly committed query.
func (p *Conn) executed(ctx context.Context, query string, err error) error {
	switch {
	case err == nil:
		return p.silentTimeout(ctx, query)
	case err == driver.ErrBadConn && p.streaming:
		return errRowsOpen // pgx reports a busy connection as a bad one
	case err == driver.ErrSkip || p.c.Dialect != dialect.MySQL:
		return p.sent(ctx, err)
	}
	if err = p.attribute(ctx, query, err); FromProgram(err) {
		return err
	}
	p.auditError(err)
	p.timeout.expiry.failed(err)
	if p.tx == nil && p.c.ChangesSession == nil && errors.Is(err, driver.ErrBadConn) && !statement.Atomic(dialect.MySQL, query) {
		p.discard = true
		return errLost
	}
	return p.interrupted(ctx, query, err)
}

// sent returns the error to report for a statement that may have reached the server.
func (p *Conn) sent(ctx context.Context, err error) error {
	if !p.c.AtMostOnce || err == nil || err == io.EOF || FromProgram(err) || !Lost(err) && !p.c.Disconnected(err) {
		return err
	}
	p.c.lostAt.Store(time.Now().UnixNano())
	switch {
	case !errors.Is(err, driver.ErrBadConn):
		return err
	case ctx.Err() != nil:
		return ctx.Err()
	}
	return errLost
}

// unsent returns the error to report for a call that database/sql may safely repeat.
func (p *Conn) unsent(ctx context.Context, err error) error {
	if p.c.AtMostOnce && err != nil && ctx.Err() == nil && Lost(err) {
		return driver.ErrBadConn
	}
	return err
}

// idle is how long a connection may be unused before it is pinged. A statement that is sent on a
// dead connection would have an unknown outcome.
const idle = time.Second

// ResetSession is called before the connection is used again.
func (p *Conn) ResetSession(ctx context.Context) error {
	if p.abandoned.Load() || p.discard || p.renewals != p.c.renewals.Load() {
		return driver.ErrBadConn
	}
	if b, ok := p.base.(driver.SessionResetter); ok {
		if err := b.ResetSession(ctx); err != nil {
			return err
		}
	}
	if p.sweep(ctx) != nil || p.resetTimeout(ctx) != nil {
		return driver.ErrBadConn
	}
	if !p.c.AtMostOnce {
		return nil
	}
	now := time.Now().UnixNano()
	if now-p.checked > int64(idle) || p.checked <= p.c.lostAt.Load() { // connections often fail together
		if p.Ping(ctx) != nil {
			return driver.ErrBadConn
		}
	}
	p.checked = now
	return nil
}

func (p *Conn) IsValid() bool {
	if p.exposed {
		p.exposed = false
		p.wrote()
	}
	if p.abandoned.Load() || p.discard {
		return false
	}
	b, ok := p.base.(driver.Validator)
	return !ok || b.IsValid()
}

func (p *Conn) CheckNamedValue(v *driver.NamedValue) error {
	if b, ok := p.base.(driver.NamedValueChecker); ok {
		return b.CheckNamedValue(v)
	}
	return driver.ErrSkip
}

// copyArgs copies the arguments that the caller could modify after abandoning the call.
func (p *Conn) copyArgs(ctx context.Context, args []driver.NamedValue) {
	if ctx.Done() == nil || !p.c.Blocks {
		return
	}
	for i, a := range args {
		if b, ok := a.Value.([]byte); ok {
			args[i].Value = bytes.Clone(b)
		}
	}
}
