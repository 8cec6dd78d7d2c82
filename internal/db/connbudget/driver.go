package connbudget

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"io"
	"reflect"
	"time"

	"github.com/nines-go/nines/internal/db/dialect"
)

// Survives reports whether a connection is still good after a statement has returned err, because
// at most that statement was at fault. One part's missing table, privilege or lock thus does not
// cost the others their connection.
func Survives(err error) bool {
	return err == nil || dialect.Is(err, dialect.Denied|dialect.NoTable|dialect.NoObject|dialect.LockTimeout|dialect.Canceled)
}

// Unwrap returns the connection below the wrappers that offer it through a method, as that of
// XSAM's otelsql does.
func Unwrap(conn any) any {
	if wrapper, ok := conn.(interface{ Raw() driver.Conn }); ok {
		return Unwrap(wrapper.Raw())
	}
	return conn
}

// innermost is like Unwrap, but also passes the wrappers that embed a driver.Conn, as those of
// Datadog and Uptrace do. The result is only for recognizing and closing the connection.
func innermost(conn any) any {
	conn = Unwrap(conn)
	wrapper := reflect.Indirect(reflect.ValueOf(conn))
	if wrapper.Kind() != reflect.Struct {
		return conn
	}

	field, ok := wrapper.Type().FieldByName("Conn")
	if !ok || !field.Anonymous || field.Type != reflect.TypeFor[driver.Conn]() {
		return conn
	}

	inner, err := wrapper.FieldByIndexErr(field.Index)
	if err != nil || inner.IsNil() {
		return conn
	}
	return innermost(inner.Interface())
}

// Discard closes a connection's session instead of returning it to the pool, because it may hold
// locks or settings, or its server may no longer be the master.
func Discard(conn *sql.Conn) {
	_ = conn.Raw(func(c any) error {
		// A pgxpool behind the sql.DB would reuse a *pgx.Conn that is still open.
		if pgx := PgxConnOf(c); pgx != nil {
			SkipDrain(PgConnOf(c))
			ctx, cancel := context.WithTimeout(context.Background(), time.Second)
			defer cancel()
			_ = pgx.Close(ctx)
		}
		return driver.ErrBadConn
	})
	_ = conn.Close()
}

// returnUnused returns a connection that was taken with ctx, and has run no statement. pgx pings one
// that leaves the pool. If ctx ends during a ping that succeeds, the next user can get its timeout.
func returnUnused(ctx context.Context, conn *sql.Conn) {
	spoiled := false
	_ = conn.Raw(func(c any) error {
		spoiled = ctx.Err() != nil && PgxConnOf(c) != nil
		return nil
	})

	if spoiled {
		Discard(conn)
	}
	_ = conn.Close()
}

// PgxConnOf returns the *pgx.Conn of a driver's connection, or nil.
func PgxConnOf(conn any) interface{ Close(context.Context) error } {
	pgx, _ := callGetter(innermost(conn), "Conn").(interface{ Close(context.Context) error })
	return pgx
}

// PgConnOf returns the *pgconn.PgConn of a driver's connection, or nil.
func PgConnOf(conn any) any {
	pgx := PgxConnOf(conn)
	if pgx == nil {
		return nil
	}
	return callGetter(pgx, "PgConn")
}

// callGetter returns the result of a method without parameters, or nil if v has no such method.
func callGetter(v any, name string) any {
	m := reflect.ValueOf(v).MethodByName(name)
	if !m.IsValid() || m.Type().NumIn() != 0 || m.Type().NumOut() != 1 {
		return nil
	}
	return m.Call(nil)[0].Interface()
}

// wrappedConn is a connection of package sqlconn.
type wrappedConn interface {
	PingsAfterIdle() bool
	WrapsLibPQ() bool
}

// TestsItself reports whether conn is known to have been pinged as it left its pool, if it was idle
// for a second. pgx and package sqlconn do that, but lib/pq does not.
func TestsItself(conn *sql.Conn) (ok bool) {
	_ = conn.Raw(func(c any) error {
		w, wrapped := c.(wrappedConn)
		ok = (wrapped && w.PingsAfterIdle()) || PgxConnOf(c) != nil
		return nil
	})
	return ok
}

// PgxConn returns the *pgx.Conn of c, for comparisons only, or nil with another driver.
func (c *Conn) PgxConn() (pgx any) {
	_ = c.Raw(func(conn any) error {
		pgx = PgxConnOf(conn)
		return nil
	})
	return pgx
}

// Generation returns a number that increases when db replaces its pool, or 0 if it never does. A
// connection of an older pool must be given up.
func Generation(db any) uint64 {
	if g, ok := db.(interface{ Generation() uint64 }); ok {
		return g.Generation()
	}
	return 0
}

// IsLibPQConn reports whether a driver's connection is lib/pq's, possibly below a wrapper.
func IsLibPQConn(conn any) bool { return dialect.IsLibPQ(innermost(conn)) }

// socketOf returns the driver's connection if it is lib/pq's, and otherwise nil. The other drivers
// close their socket when a context ends. lib/pq only asks the server to cancel, so a silent
// connection would keep its place in the pool until TCP gives up. Its Close method may run beside a
// read, which its own Listener relies on.
func socketOf(conn *sql.Conn) (socket io.Closer) {
	_ = conn.Raw(func(c any) error {
		c = innermost(c)
		if dialect.IsLibPQ(c) {
			socket, _ = c.(io.Closer)
		}
		return nil
	})
	return socket
}
