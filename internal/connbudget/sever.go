package connbudget

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"io"
	"time"
)

// IsLibPQ reports whether the driver's connection is lib/pq's.
func IsLibPQ(conn *sql.Conn) bool { return socketOf(conn) != nil }

// Checkout takes a connection for work that must end with ctx. The other drivers see to that by
// themselves, whereas lib/pq keeps waiting on a silent connection, so Checkout then closes its socket.
// The caller calls release in place of the connection's Close method.
func Checkout(ctx context.Context, db DB) (conn *sql.Conn, release func(), err error) {
	if conn, err = db.Conn(ctx); err != nil {
		return nil, nil, err
	}
	socket := socketOf(conn)
	if socket == nil {
		return conn, func() { _ = conn.Close() }, nil
	}

	stop := context.AfterFunc(ctx, func() { sever(socket) })
	return conn, func() {
		if stop() {
			_ = conn.Close()
		} else {
			Discard(conn)
		}
	}, nil
}

// sendForProgram calls send, which begins one statement of the program. The caller calls release
// when it has read the result, even after an error.
func (p Pool) sendForProgram(ctx context.Context, send func(Querier) error) (release func(), err error) {
	if !p.LibPQ || p.Wrapped() {
		return func() {}, send(p.DB.(Querier))
	}

	retries := closedRetries
	for n := 0; ; n++ {
		conn, release, err := Checkout(ctx, p.DB)
		if err != nil {
			return func() {}, err
		}

		err = send(conn)
		if !errors.Is(err, driver.ErrBadConn) || n == retries {
			return release, err
		}

		release()
		if n == 0 {
			retries += stats(p.DB).Idle
		}
	}
}

// sever closes the socket of a lib/pq connection whose statement has just been canceled. The driver
// first sends a message, so a write that is blocked keeps the socket open until TCP gives up.
func sever(socket io.Closer) {
	time.AfterFunc(severAfter, func() { _ = socket.Close() })
}
