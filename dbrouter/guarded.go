package dbrouter

import (
	"bytes"
	"cmp"
	"context"
	"database/sql/driver"
	"errors"
	"io"
	"reflect"
	"sync/atomic"
	"time"

	"github.com/nines-go/nines/dbrouter/internal/question"
	"github.com/nines-go/nines/internal/dialect"
)

// grace is what a driver gets to end a call by itself once the context has ended.
const grace = 100 * time.Millisecond

// guardedConn stands before the connections of drivers that cannot be left alone with them.
//
// lib/pq goes on waiting for a frozen server after the context has ended. Its calls run in goroutines; a caller whose context ends leaves the
// goroutine behind with the connection, which is closed when the driver comes back. go-sql-driver/mysql waits so for COMMIT and ROLLBACK.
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
	rows atomic.Bool // a goroutine reads rows

	// database/sql makes one call at a time.
	checked int64      // when the server was last known to be at the other end, in nanoseconds since 1970
	tx      *guardedTx // under way, or nil
	flight  *flight    // of its last statement, whose rows may be open; or nil
	spoilt  bool       // the session is not what it was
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
		return nil
	}
	finished := make(chan struct{})
	p.c.blocked.Go(func() { fn(); close(finished) })
	return p.await(ctx, finished)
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
	ctx = p.tied(ctx)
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
	return &guardedStmt{base: st, conn: p}, nil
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

func (p *guardedConn) ExecContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Result, error) {
	b, ok := p.base.(driver.ExecerContext)
	if !ok {
		return nil, driver.ErrSkip
	}
	p.judge(query)
	ctx = p.tied(ctx)
	args = keep(ctx, args)
	var res driver.Result
	var err error
	if e := p.run(ctx, func() { res, err = b.ExecContext(ctx, query, args) }); e != nil {
		return nil, e
	}
	return res, p.sent(ctx, err)
}

func (p *guardedConn) QueryContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Rows, error) {
	b, ok := p.base.(driver.QueryerContext)
	if !ok {
		return nil, driver.ErrSkip
	}
	p.judge(query)
	ctx = p.tied(ctx)
	args = keep(ctx, args)
	return p.query(ctx, func() (driver.Rows, error) { return b.QueryContext(ctx, query, args) })
}

// tied returns the context for a statement. In a transaction it ends when the router cancels what is under way on the source.
func (p *guardedConn) tied(ctx context.Context) context.Context {
	if p.tx == nil || p.c.flights == nil || p.rows.Load() {
		return ctx
	}
	p.land()
	ctx, p.flight = p.c.flights.begin(ctx)
	if cut := context.Cause(p.tx.ctx); replaced(cut) || cut == errHung { // a moment ago
		p.flight.cancel(cut)
	}
	return ctx
}

// land ends the flight of the last statement.
func (p *guardedConn) land() {
	if p.flight != nil {
		p.c.flights.end(p.flight)
		p.flight = nil
	}
}

// judge notes a statement that may have changed the session, in a transaction on a replica.
func (p *guardedConn) judge(query string) {
	if p.tx != nil && p.c.reads && !p.spoilt {
		p.spoilt = outlasts(p.c.dialect, query)
	}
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
func keep(ctx context.Context, args []driver.NamedValue) []driver.NamedValue {
	if ctx.Done() == nil {
		return args
	}
	for i, a := range args {
		if b, ok := a.Value.([]byte); ok {
			args[i].Value = bytes.Clone(b)
		}
	}
	return args
}

type guardedTx struct {
	base driver.Tx
	conn *guardedConn
	ctx  context.Context // that of BeginTx: database/sql gives none to Commit and Rollback
}

func (t *guardedTx) Commit() error   { return t.end(t.base.Commit) }
func (t *guardedTx) Rollback() error { return t.end(t.base.Rollback) }

func (t *guardedTx) end(fn func() error) error {
	t.conn.tx = nil
	t.conn.land()
	var err error
	if e := t.conn.call(t.ctx, t.conn.c.blocks || t.conn.c.dialect == dialect.MySQL, func() { err = fn() }); e != nil {
		return e
	}
	return err
}

type guardedStmt struct {
	base driver.Stmt
	conn *guardedConn
}

func (s *guardedStmt) NumInput() int { return s.base.NumInput() }

func (s *guardedStmt) Close() error {
	if s.conn.left.Load() {
		return nil
	}
	return s.base.Close()
}

func (s *guardedStmt) Exec([]driver.Value) (driver.Result, error) { return nil, driver.ErrSkip }
func (s *guardedStmt) Query([]driver.Value) (driver.Rows, error)  { return nil, driver.ErrSkip }

func (s *guardedStmt) ExecContext(ctx context.Context, args []driver.NamedValue) (driver.Result, error) {
	ctx = s.conn.tied(ctx)
	args = keep(ctx, args)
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
	return res, s.conn.sent(ctx, err)
}

func (s *guardedStmt) QueryContext(ctx context.Context, args []driver.NamedValue) (driver.Rows, error) {
	ctx = s.conn.tied(ctx)
	args = keep(ctx, args)
	return s.conn.query(ctx, func() (driver.Rows, error) {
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

// item is a row, or the end of a result set.
type item struct {
	row  []driver.Value
	err  error // io.EOF at the end of a result set
	more bool  // another result set follows
}

// patientRows are rows that a goroutine reads ahead of the caller: a channel operation a row instead of a goroutine.
type patientRows struct {
	base     driver.Rows
	conn     *guardedConn
	ctx      context.Context // that of the query: database/sql gives none to Next and Close
	columns  []string
	items    chan item
	next     chan chan error // asks for the next result set
	stop     chan struct{}
	finished chan struct{} // the goroutine is gone, base is closed
	last     item
	closeErr error // set before finished is closed
}

// query starts a query and the goroutine that reads its rows.
func (p *guardedConn) query(ctx context.Context, fn func() (driver.Rows, error)) (driver.Rows, error) {
	if p.left.Load() {
		return nil, driver.ErrBadConn
	}
	if p.rows.Load() {
		return nil, errRowsOpen
	}
	if !p.c.blocks {
		rows, err := fn()
		return rows, p.sent(ctx, err)
	}
	if ctx.Done() == nil && !p.c.once {
		return fn()
	}
	p.rows.Store(true)
	r := &patientRows{conn: p, ctx: ctx, items: make(chan item, 16), next: make(chan chan error), stop: make(chan struct{}), finished: make(chan struct{})}
	var err error
	answered := make(chan struct{})
	p.c.blocked.Go(func() {
		defer func() { p.rows.Store(false); close(r.finished) }()
		r.base, err = fn()
		if err == nil {
			r.columns = r.base.Columns()
		}
		close(answered)
		if err == nil {
			r.read()
			r.closeErr = p.sent(ctx, r.base.Close())
		}
	})
	select {
	case <-answered:
	case <-ctx.Done():
		t := time.NewTimer(grace)
		defer t.Stop()
		select {
		case <-answered:
		case <-t.C:
			close(r.stop)
			p.leave(r.finished)
			return nil, ctx.Err()
		}
	}
	if err != nil {
		<-r.finished
		return nil, p.sent(ctx, err)
	}
	return r, nil
}

// read sends the rows until the caller stops.
func (r *patientRows) read() {
	send := func(it item) bool {
		select {
		case r.items <- it:
			return true
		case <-r.stop:
			return false
		}
	}
	width := len(r.columns)
	for {
		it := item{row: make([]driver.Value, width)}
		it.err = r.conn.sent(r.ctx, r.base.Next(it.row))
		for i, v := range it.row {
			if b, ok := v.([]byte); ok && it.err == nil {
				it.row[i] = bytes.Clone(b) // the driver's own until the next Next
			}
		}
		sets, ok := r.base.(driver.RowsNextResultSet)
		it.more = it.err == io.EOF && ok && sets.HasNextResultSet()
		if !send(it) || it.err != nil && !it.more {
			return
		}
		if it.err == nil {
			continue
		}
		select {
		case answer := <-r.next:
			err := r.conn.sent(r.ctx, sets.NextResultSet())
			r.columns = r.base.Columns()
			width = len(r.columns)
			answer <- err
			if err != nil {
				return
			}
		case <-r.stop:
			return
		}
	}
}

func (r *patientRows) Columns() []string { return r.columns }

func (r *patientRows) Next(dest []driver.Value) error {
	if r.last.err != nil {
		return r.last.err
	}
	select {
	case it := <-r.items:
		r.last = it
		copy(dest, it.row)
		return it.err
	default:
	}
	select {
	case it := <-r.items:
		r.last = it
		copy(dest, it.row)
		return it.err
	case <-r.ctx.Done():
	}
	t := time.NewTimer(grace)
	defer t.Stop()
	select {
	case it := <-r.items:
		r.last = it
		copy(dest, it.row)
		return it.err
	case <-t.C:
		r.last.err = r.ctx.Err()
		return r.last.err
	}
}

func (r *patientRows) Close() error {
	select {
	case <-r.stop:
	default:
		close(r.stop)
	}
	// Without an answer in time the goroutine keeps the connection.
	if err := r.conn.await(r.ctx, r.finished); err != nil {
		return err
	}
	return r.closeErr
}

func (r *patientRows) HasNextResultSet() bool { return r.last.more }

func (r *patientRows) NextResultSet() error {
	if !r.last.more {
		return io.EOF
	}
	answer := make(chan error, 1)
	select {
	case r.next <- answer:
	case <-r.ctx.Done():
		return r.ctx.Err()
	}
	select {
	case err := <-answer:
		r.last = item{}
		return err
	case <-r.ctx.Done():
		return r.ctx.Err()
	}
}

func (r *patientRows) ColumnTypeDatabaseTypeName(i int) string {
	if b, ok := r.base.(driver.RowsColumnTypeDatabaseTypeName); ok {
		return b.ColumnTypeDatabaseTypeName(i)
	}
	return ""
}

func (r *patientRows) ColumnTypeLength(i int) (int64, bool) {
	if b, ok := r.base.(driver.RowsColumnTypeLength); ok {
		return b.ColumnTypeLength(i)
	}
	return 0, false
}

func (r *patientRows) ColumnTypePrecisionScale(i int) (precision, scale int64, ok bool) {
	if b, ok := r.base.(driver.RowsColumnTypePrecisionScale); ok {
		return b.ColumnTypePrecisionScale(i)
	}
	return 0, 0, false
}

func (r *patientRows) ColumnTypeScanType(i int) reflect.Type {
	if b, ok := r.base.(driver.RowsColumnTypeScanType); ok {
		return b.ColumnTypeScanType(i)
	}
	return reflect.TypeFor[any]()
}
