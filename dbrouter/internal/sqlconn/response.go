package sqlconn

import (
	"context"
	"database/sql/driver"
	"reflect"
	"time"
)

// byteTime is the time that a call gets for each byte that it sends, which allows for a link of
// 16 KiB a second. A server shows a session as idle until its whole request has arrived.
const byteTime = time.Second / (16 << 10)

// A wait describes a call that waits for responses of the server.
type wait struct {
	call    *Call         // or nil, in which case no response is ever overdue
	timeout time.Duration // for each response
	query   string        // or ""
}

// waitFor returns the wait of a call. Its timeout is Options.Timeout, unless WithTimeout has raised
// that. A lower value already is the deadline of each statement, and not of BEGIN or COMMIT.
func (c *Conn) waitFor(ctx context.Context, query string) wait {
	call, _ := ctx.(*Call)
	if call == nil || !c.limited || c.pool.Timeout <= 0 || c.endsInTime(call) {
		return wait{query: query}
	}

	timeout := c.callTimeout(ctx)
	if timeout < 0 {
		return wait{query: query}
	}
	return wait{call: call, timeout: max(timeout, c.pool.Timeout), query: query}
}

// endsInTime reports whether a call's deadline comes before any response can be overdue, as it does
// for most. It need not read the clock, because c.checked is in the past.
func (c *Conn) endsInTime(call *Call) bool {
	deadline, ok := call.Deadline()
	return ok && deadline.Before(time.Unix(0, c.checked).Add(c.pool.Timeout))
}

// statementWait is like waitFor for a call that runs a statement.
func (c *Conn) statementWait(ctx context.Context, query string, args []driver.NamedValue) wait {
	if c.pool.Pooler && c.tx == nil {
		// The server cannot see the pooler's queue. The statement has a deadline, unless it is DDL.
		return wait{query: query}
	}

	w := c.waitFor(ctx, query)
	if w.call == nil {
		return w
	}

	size := len(query)
	for i := range args {
		size += sizeOf(reflect.ValueOf(args[i].Value))
	}
	w.timeout = max(w.timeout, w.timeout+time.Duration(size)*byteTime) // The sum may overflow.
	return w
}

// sizeOf estimates the bytes of an argument that is a string or a slice, or wraps one.
func sizeOf(arg reflect.Value) int {
	arg = reflect.Indirect(arg)
	switch arg.Kind() {
	case reflect.String:
		return arg.Len()
	case reflect.Slice:
		return sizeOfSlice(arg)
	case reflect.Struct:
		return sizeOfNullable(arg)
	}
	return 0
}

// sizeOfNullable is for types like sql.NullString, which pgx receives unconverted. They have a value
// and a flag. Other structs are not read, because the driver may not read all of their fields.
func sizeOfNullable(arg reflect.Value) int {
	isNullable := arg.NumField() == 2 && arg.Field(1).Kind() == reflect.Bool
	if !isNullable || arg.Field(0).Kind() == reflect.Pointer {
		return 0
	}
	return sizeOf(arg.Field(0))
}

func sizeOfSlice(arg reflect.Value) (size int) {
	element := arg.Type().Elem()
	if element.Kind() != reflect.String && element.Kind() != reflect.Slice {
		return arg.Len() * int(element.Size())
	}
	for i := range arg.Len() {
		size += sizeOf(arg.Index(i))
	}
	return size
}
