package sqllink

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"time"

	"github.com/nines-go/nines/internal/connbudget"
	"github.com/nines-go/nines/internal/dialect"
)

const (
	statementTimeout = 3 * time.Second
	// minPoolSize is the smallest pool from which connections are reserved. Leases and jobs need
	// the connections of a smaller one more.
	minPoolSize = 8
)

// reserve claims a connection of the pool for as long as the Endpoint runs. It returns nil if the
// pool is small, or does not report its size.
func (t *table) reserve(ctx context.Context) (release func()) {
	switch t.pool.(type) {
	case interface{ MaxOpenConns() int }, interface{ Stats() sql.DBStats }:
	default:
		return nil
	}
	if t.dialect == dialect.SQLite {
		return nil
	}
	connbudget.Measure(ctx, t.pool)
	if size := connbudget.Size(t.pool); ctx.Err() != nil || size > 0 && size < minPoolSize {
		return nil
	}
	release, _ = connbudget.Reserve(t.pool)
	return release
}

// session runs the statements of the exchange loop. It keeps a connection if it can, so that an
// application that uses up its pool does not cut the node off from its peers.
type session struct {
	table      *table
	release    func() // nil without a reservation
	conn       *sql.Conn
	generation uint64 // of the master when conn was taken
}

func (s *session) run(ctx context.Context, st *statement) ([]row, error) {
	t := s.table
	if s.release == nil {
		s.release = t.reserve(ctx)
	}
	if s.release == nil {
		s.release = connbudget.ReserveForLinks(t.pool)
	}
	if s.release == nil {
		return abandonable(ctx, statementTimeout, func(ctx context.Context) ([]row, error) { return t.run(ctx, t.db, st) })
	}
	if generation := t.generation(); s.conn == nil || generation != s.generation {
		s.dropConn()
		conn, err := t.connect(ctx)
		if err != nil {
			return nil, err
		}
		s.conn, s.generation = conn, generation
	}
	conn := s.conn
	rows, err := abandonable(ctx, statementTimeout, func(ctx context.Context) ([]row, error) { return t.run(ctx, conn, st) })
	if err != nil {
		s.dropConn()
	}
	return rows, err
}

// connect takes a connection from the pool.
func (t *table) connect(ctx context.Context) (*sql.Conn, error) {
	taken, gaveUp := make(chan *sql.Conn, 1), make(chan bool, 1)
	_, err := abandonable(ctx, statementTimeout, func(ctx context.Context) (struct{}, error) {
		conn, err := t.db.Conn(ctx)
		if err == nil {
			taken <- conn
			go func() {
				if <-gaveUp {
					conn.Close()
				}
			}()
		}
		return struct{}{}, err
	})
	if gaveUp <- err != nil; err != nil {
		return nil, err
	}
	return <-taken, nil
}

// dropConn discards the connection instead of returning it to the pool, because its server may no
// longer be the master. It does not wait for an abandoned statement.
func (s *session) dropConn() {
	if conn := s.conn; conn != nil {
		s.conn = nil
		go discard(conn)
	}
}

func discard(conn *sql.Conn) {
	_ = conn.Raw(func(any) error { return driver.ErrBadConn })
	_ = conn.Close()
}

func (s *session) close() {
	if s.conn != nil {
		_ = s.conn.Close()
	}
	if s.release != nil {
		s.release()
	}
}
