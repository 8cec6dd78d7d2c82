package sqlconn

import (
	"context"
	"database/sql/driver"
)

type guardedStmt struct {
	base  driver.Stmt
	query string
	conn  *Conn
}

func (s *guardedStmt) NumInput() int { return s.base.NumInput() }

func (s *guardedStmt) Close() error {
	if s.conn.abandoned.Load() {
		return nil
	}
	if !s.conn.c.Blocks {
		return s.base.Close()
	}
	// lib/pq waits for a response, and database/sql passes no context.
	ctx, cancel := context.WithTimeout(context.Background(), DialTimeout)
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
	if err := s.conn.admit(ctx); err != nil {
		return nil, err
	}
	if _, ok := s.base.(driver.StmtExecContext); ok || len(args) == 0 { // a row of lib/pq's COPY goes into a buffer
		var l *Call
		ctx, l = s.conn.track(ctx)
		defer l.End()
	}
	s.conn.auditStatement(ctx, s.query)
	s.conn.copyArgs(ctx, args)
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
		//lint:ignore SA1019 older drivers have no other method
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
