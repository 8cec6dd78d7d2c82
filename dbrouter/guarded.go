package dbrouter

import (
	"bytes"
	"cmp"
	"context"
	"database/sql/driver"
	"errors"
	"fmt"
	"io"
	"sync/atomic"
	"time"

	"github.com/nines-go/nines/dbrouter/internal/question"
	"github.com/nines-go/nines/dbrouter/internal/statement"
	"github.com/nines-go/nines/internal/dialect"
)

// grace is what a driver gets to end a call by itself once the context has ended.
const grace = 100 * time.Millisecond

// guardedConn stands before the connections of drivers that cannot be left alone with them.
//
// lib/pq goes on waiting for a frozen server after the context has ended. Its calls run in goroutines; a caller whose context ends leaves the
// goroutine behind with the connection, which is closed when the driver comes back. go-sql-driver/mysql waits so for COMMIT, ROLLBACK
// and rows that are closed early.
//
// lib/pq and pgx answer with driver.ErrBadConn, which has database/sql run a statement again, also when the connection was lost after the
// statement had been sent. On the master such a statement may have written: it is not sent again.
//
// lib/pq begins transactions as READ WRITE, which overrides the setting by which an old master is made read only. That is taken back.
//
// On a replica a program has the session in its hands during a transaction. When it does more than read there, the connection is closed
// afterwards: the session may not be read only any more.
//
// database/sql ends a transaction whose context has ended only after the statement under way, which has a context of its own and on a frozen
// server may never end. So each statement of a transaction is a flight.
type guardedConn struct {
	base driver.Conn
	c    *connector
	left atomic.Bool // somebody left: base belongs to a goroutine
	rows atomic.Bool // rows are open that another statement would disturb

	// database/sql makes one call at a time.
	checked int64      // when the server was last known to be at the other end, in nanoseconds since 1970
	tx      *guardedTx // under way, or nil
	spoilt  bool       // it is not to be used again: the session is not what it was, or has ended
}

var errRowsOpen = errors.New("the connection still has the rows of another query: read them to their end or close them first")

// run calls fn, and leaves it behind when ctx ends and the grace is over: then what fn sets must not be looked at.
func (p *guardedConn) run(ctx context.Context, fn func()) error { return p.call(ctx, p.c.blocks, fn) }

// call is run for a function of which blocks says whether it goes on waiting after ctx has ended.
func (p *guardedConn) call(ctx context.Context, blocks bool, fn func()) error {
	if p.left.Load() {
		return driver.ErrBadConn
	}
	if p.rows.Load() {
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

// used is the end of a call in a context. pgx closes the connection when that has ended, and tells only the next user: in a full pool one
// call would meet several such connections, which looks like a dead server.
func (p *guardedConn) used(ctx context.Context) {
	if ctx.Err() != nil {
		p.spoilt = true
	}
}

// await waits for a goroutine that uses the connection.
func (p *guardedConn) await(ctx context.Context, finished <-chan struct{}) error {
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
	p.leave(finished)
	return ctx.Err()
}

func (p *guardedConn) leave(finished <-chan struct{}) {
	if !p.left.Swap(true) {
		p.c.left.Add(1)
		p.c.blocked.Go(func() { <-finished; p.base.Close(); p.c.left.Add(-1) })
	}
}

func (p *guardedConn) Close() error {
	if p.left.Load() {
		return nil
	}
	return p.base.Close()
}

// Unwrap returns the driver's own connection, for a program that needs more of it than database/sql knows.
func (p *guardedConn) Unwrap() driver.Conn { return p.base }

func (p *guardedConn) Prepare(query string) (driver.Stmt, error) {
	return p.PrepareContext(context.Background(), query)
}

func (p *guardedConn) PrepareContext(ctx context.Context, query string) (driver.Stmt, error) {
	p.judge(query)
	ctx, l := p.tied(ctx)
	defer l.end()
	var st driver.Stmt
	var err error
	if e := p.run(ctx, func() {
		if c, ok := p.base.(driver.ConnPrepareContext); ok {
			st, err = c.PrepareContext(ctx, query)
		} else {
			st, err = p.base.Prepare(query)
		}
	}); e != nil {
		return nil, e
	}
	if err != nil {
		return nil, p.unsent(ctx, err)
	}
	return &guardedStmt{base: st, conn: p, query: query}, nil
}

func (p *guardedConn) Begin() (driver.Tx, error) {
	return p.BeginTx(context.Background(), driver.TxOptions{})
}

func (p *guardedConn) BeginTx(ctx context.Context, opts driver.TxOptions) (driver.Tx, error) {
	b, ok := p.base.(driver.ConnBeginTx)
	if !ok {
		return nil, errors.New("the driver has no transactions with options") // each that speaks to a server has
	}
	var tx driver.Tx
	var err error
	if e := p.run(ctx, func() { tx, err = b.BeginTx(ctx, opts) }); e != nil {
		return nil, e
	}
	if err != nil {
		return nil, p.unsent(ctx, err)
	}
	p.tx = &guardedTx{base: tx, conn: p, ctx: ctx}
	tx = p.tx
	if p.c.blocks && p.c.once && !opts.ReadOnly {
		if e := p.run(ctx, func() { err = obeyReadOnly(ctx, p.base) }); e != nil {
			return nil, e
		}
		if err != nil {
			_ = tx.Rollback()
			return nil, p.unsent(ctx, err)
		}
	}
	p.tx.lease = leaseOf(ctx)
	return tx, nil
}

// obeyReadOnly makes the transaction that has just begun read only where the server's default says so. SHOW takes no snapshot: the program may
// still set the isolation level. (The driver's Begin says nothing of writing, but heeds neither context nor options.)
func obeyReadOnly(ctx context.Context, conn driver.Conn) error {
	q, ok := conn.(driver.QueryerContext)
	if !ok {
		return nil // not lib/pq
	}
	rows, err := q.QueryContext(ctx, question.ReadOnlyByDefault, nil)
	if err != nil {
		return err
	}
	setting := make([]driver.Value, 1)
	err = rows.Next(setting)
	if err = cmp.Or(err, rows.Close()); err != nil || setting[0] != "on" {
		return err
	}
	return execute(ctx, conn, "SET TRANSACTION READ ONLY")
}

func (p *guardedConn) Ping(ctx context.Context) error {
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

// Exec is for programs that look for a driver.Execer in Conn.Raw, as go-sql-driver/mysql tells them to.
func (p *guardedConn) Exec(query string, args []driver.Value) (driver.Result, error) {
	named := make([]driver.NamedValue, len(args))
	for i, v := range args {
		named[i] = driver.NamedValue{Ordinal: i + 1, Value: v}
	}
	return p.ExecContext(context.Background(), query, named)
}

func (p *guardedConn) ExecContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Result, error) {
	b, ok := p.base.(driver.ExecerContext)
	if !ok {
		return nil, driver.ErrSkip
	}
	p.judge(query)
	ctx, l := p.tied(ctx)
	defer l.end()
	p.auditStatement(ctx, query)
	p.keep(ctx, args)
	var res driver.Result
	var err error
	if e := p.run(ctx, func() { res, err = b.ExecContext(ctx, query, args) }); e != nil {
		return nil, e
	}
	return res, p.executed(ctx, query, err)
}

func (p *guardedConn) QueryContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Rows, error) {
	b, ok := p.base.(driver.QueryerContext)
	if !ok {
		return nil, driver.ErrSkip
	}
	p.judge(query)
	return p.query(ctx, query, args, func(ctx context.Context) (driver.Rows, error) { return b.QueryContext(ctx, query, args) })
}

// tied returns the context for a statement, and its lease or nil, which is to be ended with the statement. In a transaction that context ends
// when the router cancels what is under way on the source.
func (p *guardedConn) tied(ctx context.Context) (context.Context, *lease) {
	if p.tx == nil || p.c.flights == nil {
		return ctx, nil
	}
	l := p.c.flights.lease(ctx)
	if cut := context.Cause(p.tx.ctx); replaced(cut) || cut == errHung { // a moment ago
		l.flight.cancel(cut)
	}
	return l, l
}

// judge notes a statement that may have changed the session, in a transaction on a replica.
func (p *guardedConn) judge(query string) {
	if p.tx != nil && p.c.reads && !p.spoilt {
		p.spoilt = outlasts(p.c.dialect, query)
	}
}

// executed returns the error to report for query. With rejectReadOnly, the MySQL driver turns a
// refusal into driver.ErrBadConn, on which database/sql would repeat a partly committed query.
func (p *guardedConn) executed(ctx context.Context, query string, err error) error {
	if err == nil || err == driver.ErrSkip || p.c.dialect != dialect.MySQL {
		return p.sent(ctx, err)
	}
	p.auditError(err)
	if p.tx == nil && !p.c.reads && errors.Is(err, driver.ErrBadConn) && !statement.Atomic(dialect.MySQL, query) {
		p.spoilt = true
		return errLost
	}
	return err
}

// sent gives the error of a statement that may have reached the server its last form.
func (p *guardedConn) sent(ctx context.Context, err error) error {
	if !p.c.once || err == nil || err == io.EOF || !lost(err) && stateFault(err) != FaultConnection {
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

// unsent gives the error of a call that changes nothing, whatever became of it: database/sql may make it again on another connection.
func (p *guardedConn) unsent(ctx context.Context, err error) error {
	if p.c.once && err != nil && ctx.Err() == nil && lost(err) {
		return driver.ErrBadConn
	}
	return err
}

// idle is how long a connection may have been unused before it is tried. A statement that is sent on a dead one has an unknown outcome.
const idle = time.Second

// ResetSession is called before the connection is used again.
func (p *guardedConn) ResetSession(ctx context.Context) error {
	if p.left.Load() || p.spoilt {
		return driver.ErrBadConn
	}
	if b, ok := p.base.(driver.SessionResetter); ok {
		if err := b.ResetSession(ctx); err != nil {
			return err
		}
	}
	if !p.c.once {
		return nil
	}
	now := time.Now().UnixNano()
	if now-p.checked > int64(idle) || p.checked <= p.c.lostAt.Load() { // where one was lost, others may be
		if p.Ping(ctx) != nil {
			return driver.ErrBadConn
		}
	}
	p.checked = now
	return nil
}

func (p *guardedConn) IsValid() bool {
	if p.left.Load() || p.spoilt {
		return false
	}
	b, ok := p.base.(driver.Validator)
	return !ok || b.IsValid()
}

func (p *guardedConn) CheckNamedValue(v *driver.NamedValue) error {
	if b, ok := p.base.(driver.NamedValueChecker); ok {
		return b.CheckNamedValue(v)
	}
	return driver.ErrSkip
}

// keep copies what the caller may change once it has left a call behind.
func (p *guardedConn) keep(ctx context.Context, args []driver.NamedValue) {
	if ctx.Done() == nil || !p.c.blocks {
		return
	}
	for i, a := range args {
		if b, ok := a.Value.([]byte); ok {
			args[i].Value = bytes.Clone(b)
		}
	}
}

type guardedTx struct {
	base  driver.Tx
	conn  *guardedConn
	ctx   context.Context // that of BeginTx: database/sql gives none to Commit and Rollback
	lease *lease          // or nil
}

// Commit writes the receipt first: only now has database/sql closed the rows that were left open.
func (t *guardedTx) Commit() error {
	if t.lease != nil && t.lease.receipt != "" {
		if err := execute(t.ctx, t.conn, t.lease.receipt); err != nil {
			if t.Rollback() != nil {
				t.conn.spoilt = true
			}
			return fmt.Errorf("%w: %w", errReceipt, err)
		}
	}
	a := t.conn.audit()
	return t.end(func() error {
		err := t.base.Commit()
		if a != nil && err == nil {
			a.persisted.Store(true) // in case the callback has called Commit itself
		} else if a != nil && t.conn.c.dialect == dialect.MySQL {
			a.checkWarnings(t.ctx, t.conn.base)
		}
		return err
	})
}

func (t *guardedTx) Rollback() error {
	if a := t.conn.audit(); a != nil && !a.unneeded.Load() && t.conn.c.dialect == dialect.MySQL {
		return t.end(func() error { return a.rollback(t.ctx, t.conn.base, t.base) })
	}
	return t.end(t.base.Rollback)
}

func (t *guardedTx) end(fn func() error) error {
	t.conn.tx = nil
	defer t.lease.end()
	var err error
	if e := t.conn.call(t.ctx, t.conn.c.blocks || t.conn.c.dialect == dialect.MySQL, func() { err = fn() }); e != nil {
		return e
	}
	return err
}

type guardedStmt struct {
	base  driver.Stmt
	query string
	conn  *guardedConn
}

func (s *guardedStmt) NumInput() int { return s.base.NumInput() }

func (s *guardedStmt) Close() error {
	if s.conn.left.Load() {
		return nil
	}
	if !s.conn.c.blocks {
		return s.base.Close()
	}
	ctx, cancel := context.WithTimeout(context.Background(), dialTimeout) // lib/pq waits for an answer, and database/sql gives no context
	defer cancel()
	if s.conn.tx != nil {
		ctx = s.conn.tx.ctx
	}
	var err error
	if e := s.conn.run(ctx, func() { err = s.base.Close() }); e != nil {
		return e
	}
	return err
}

func (s *guardedStmt) Exec([]driver.Value) (driver.Result, error) { return nil, driver.ErrSkip }
func (s *guardedStmt) Query([]driver.Value) (driver.Rows, error)  { return nil, driver.ErrSkip }

func (s *guardedStmt) ExecContext(ctx context.Context, args []driver.NamedValue) (driver.Result, error) {
	if _, ok := s.base.(driver.StmtExecContext); ok || len(args) == 0 { // a row of lib/pq's COPY goes into a buffer
		var l *lease
		ctx, l = s.conn.tied(ctx)
		defer l.end()
	}
	s.conn.auditStatement(ctx, s.query)
	s.conn.keep(ctx, args)
	var res driver.Result
	var err error
	if e := s.conn.run(ctx, func() {
		if b, ok := s.base.(driver.StmtExecContext); ok {
			res, err = b.ExecContext(ctx, args)
		} else {
			//lint:ignore SA1019 lib/pq's COPY has nothing else
			res, err = s.base.Exec(values(args))
		}
	}); e != nil {
		return nil, e
	}
	return res, s.conn.executed(ctx, s.query, err)
}

func (s *guardedStmt) QueryContext(ctx context.Context, args []driver.NamedValue) (driver.Rows, error) {
	return s.conn.query(ctx, s.query, args, func(ctx context.Context) (driver.Rows, error) {
		if b, ok := s.base.(driver.StmtQueryContext); ok {
			return b.QueryContext(ctx, args)
		}
		//lint:ignore SA1019 a driver of the old kind has nothing else
		return s.base.Query(values(args))
	})
}

func values(args []driver.NamedValue) []driver.Value {
	v := make([]driver.Value, len(args))
	for i, a := range args {
		v[i] = a.Value
	}
	return v
}
