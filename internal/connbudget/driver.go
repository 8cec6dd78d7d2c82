package connbudget

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"io"
	"reflect"
	"time"

	"github.com/nines-go/nines/internal/dialect"
)

// Survives reports whether a connection is still good after a statement has returned err, because
// at most that statement was at fault. One part's missing table, privilege or lock thus does not
// cost the others their connection.
func Survives(err error) bool {
	return err == nil || dialect.Is(err, dialect.Denied|dialect.NoTable|dialect.NoObject|dialect.LockTimeout|dialect.Canceled)
}

// Unwrap returns the driver's connection below wrappers such as that of otelsql.
func Unwrap(conn any) any {
	if wrapper, ok := conn.(interface{ Raw() driver.Conn }); ok {
		return Unwrap(wrapper.Raw())
	}
	return conn
}

// Discard closes a connection's session instead of returning it to the pool, because it may hold
// locks or settings, or its server may no longer be the master.
func Discard(conn *sql.Conn) {
	_ = conn.Raw(func(c any) error {
		// A pgxpool behind the sql.DB would reuse a *pgx.Conn that is still open.
		if m := reflect.ValueOf(Unwrap(c)).MethodByName("Conn"); m.IsValid() && m.Type().NumIn() == 0 && m.Type().NumOut() == 1 {
			if pgx, ok := reflect.TypeAssert[interface{ Close(context.Context) error }](m.Call(nil)[0]); ok {
				ctx, cancel := context.WithTimeout(context.Background(), time.Second)
				defer cancel()
				_ = pgx.Close(ctx)
			}
		}
		return driver.ErrBadConn
	})
	_ = conn.Close()
}

// Generation returns a number that increases when db replaces its pool, or 0 if it never does. A
// connection of an older pool must be given up.
func Generation(db any) uint64 {
	if g, ok := db.(interface{ Generation() uint64 }); ok {
		return g.Generation()
	}
	return 0
}

// socketOf returns the driver's connection if it is lib/pq's, and otherwise nil. The other drivers
// close their socket when a context ends. lib/pq only asks the server to cancel, so a silent
// connection would keep its place in the pool until TCP gives up. Its Close method may run beside a
// read, which its own Listener relies on.
func socketOf(conn *sql.Conn) (socket io.Closer) {
	_ = conn.Raw(func(c any) error {
		if c = Unwrap(c); reflect.TypeOf(c).String() == "*pq.conn" {
			socket, _ = c.(io.Closer)
		}
		return nil
	})
	return socket
}
