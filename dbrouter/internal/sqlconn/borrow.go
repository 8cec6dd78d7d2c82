package sqlconn

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
)

// Borrowed is a connection that is checked out of a pool and used at the driver level, so that
// arguments, rows and errors pass through unchanged. It is not safe for concurrent use.
type Borrowed struct {
	pooled  *sql.Conn
	conn    driver.Conn
	users   int // the borrower and its open rows
	discard bool
	private map[*Stmt]driver.Stmt
}

// Borrow takes a connection from pool. The pool must have no prepared statements of its own, since
// closing one is the only reason for database/sql to touch a connection that is checked out.
func Borrow(ctx context.Context, pool *sql.DB) (*Borrowed, error) {
	pooled, err := pool.Conn(ctx)
	if err != nil {
		return nil, err
	}
	b := &Borrowed{pooled: pooled, users: 1}
	return b, pooled.Raw(func(conn any) error {
		b.conn = conn.(driver.Conn)
		return nil
	})
}

// Discard makes Release close the connection.
func (b *Borrowed) Discard() { b.discard = true }

// Release returns the connection to its pool as soon as its rows are closed.
func (b *Borrowed) Release() {
	if b.users--; b.users > 0 {
		return
	}
	for st := range b.private {
		_ = b.CloseStmt(st)
	}
	if b.discard {
		_ = b.pooled.Raw(func(any) error { return driver.ErrBadConn })
	}
	_ = b.pooled.Close()
}

// Unwrap returns the driver's own connection.
func (b *Borrowed) Unwrap() driver.Conn {
	if p, ok := b.conn.(*Conn); ok {
		return p.base
	}
	return b.conn
}

// Ping checks the connection if the driver can.
func (b *Borrowed) Ping(ctx context.Context) error {
	if p, ok := b.conn.(driver.Pinger); ok {
		return p.Ping(ctx)
	}
	return nil
}

// Begin starts a transaction.
func (b *Borrowed) Begin(ctx context.Context, opts driver.TxOptions) (driver.Tx, error) {
	if c, ok := b.conn.(driver.ConnBeginTx); ok {
		return c.BeginTx(ctx, opts)
	}
	return nil, errors.New("the driver has no transactions with options")
}

// Request is a statement with arguments that have not been converted yet.
type Request struct {
	Query string
	Stmt  *Stmt // nil unless the caller has prepared Query
	Args  []driver.NamedValue
}

// Exec runs a statement in the way that database/sql does.
func (b *Borrowed) Exec(ctx context.Context, req Request) (driver.Result, error) {
	args, err := convert(b.conn, req.Args)
	if err != nil {
		return nil, err
	}
	if e, ok := b.conn.(driver.ExecerContext); ok && req.Stmt == nil {
		if res, err := e.ExecContext(ctx, req.Query, args); err != driver.ErrSkip {
			return res, err
		}
	}
	st, err := b.statement(ctx, req)
	if err != nil {
		return nil, err
	}
	if req.Stmt == nil {
		defer st.Close()
	}
	if err := checkCount(st, args); err != nil {
		return nil, err
	}
	return execStmt(ctx, st, args)
}

// Query runs a query in the way that database/sql does, and opens rows on its result.
func (b *Borrowed) Query(ctx context.Context, req Request, rows *Rows) error {
	args, err := convert(b.conn, req.Args)
	if err != nil {
		return err
	}
	*rows, err = Rows{conn: b}, driver.ErrSkip
	if q, ok := b.conn.(driver.QueryerContext); ok && req.Stmt == nil {
		rows.base, err = q.QueryContext(ctx, req.Query, args)
	}
	if err == driver.ErrSkip {
		var st driver.Stmt
		if st, err = b.statement(ctx, req); err != nil {
			return err
		}
		if req.Stmt == nil {
			rows.stmt = st
		}
		if err = checkCount(st, args); err == nil {
			rows.base, err = queryStmt(ctx, st, args)
		}
	}
	if err == nil {
		b.users++
	} else if rows.stmt != nil {
		_ = rows.stmt.Close()
	}
	return err
}

func checkCount(st driver.Stmt, args []driver.NamedValue) error {
	if want := st.NumInput(); want >= 0 && want != len(args) {
		return fmt.Errorf("sql: expected %d arguments, got %d", want, len(args))
	}
	return nil
}

// convert returns args as the driver wants them. It leaves args unchanged for another attempt.
func convert(conn driver.Conn, args []driver.NamedValue) ([]driver.NamedValue, error) {
	checker, _ := conn.(driver.NamedValueChecker)
	converted, n := make([]driver.NamedValue, len(args)), 0
	for _, arg := range args {
		arg.Ordinal = n + 1
		converted[n] = arg
		v, err := &converted[n], driver.ErrSkip
		if checker != nil {
			err = checker.CheckNamedValue(v)
		}
		if err == driver.ErrSkip {
			v.Value, err = driver.DefaultParameterConverter.ConvertValue(v.Value)
		}
		switch {
		case err == nil:
			n++
		case err == driver.ErrRemoveArgument:
		case v.Name != "":
			return nil, fmt.Errorf("sql: converting argument with name %q type: %w", v.Name, err)
		default:
			return nil, fmt.Errorf("sql: converting argument $%d type: %w", v.Ordinal, err)
		}
	}
	return converted[:n], nil
}
