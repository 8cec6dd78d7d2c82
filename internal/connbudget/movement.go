package connbudget

import (
	"context"

	"github.com/nines-go/nines/internal/nilcheck"
)

// AwaitMovement is for callers of the program's own code, whose waits for db nothing reports. If db is
// full, it waits until it gets a connection, and returns that at once. Its only error is a
// *FrozenError. db may be nil.
func AwaitMovement(ctx context.Context, db DB) error {
	if nilcheck.IsNil(db) || Size(db) == 0 || HasRoom(db) {
		return nil
	}

	// A frozen pool fails the call sooner. The connection that it gets may have gone silent, and the
	// program's code, which may not need one at all, must not wait for that.
	ctx, cancel := context.WithTimeout(ctx, (frozenTicks+4)*tick)
	defer cancel()

	err := Call(ctx, db, func(ctx context.Context) error {
		conn, err := Take(ctx, db)
		if err != nil {
			return err
		}
		defer conn.Close()

		if routerOfConn(conn) == nil {
			return nil
		}
		return conn.PingContext(ctx) // A router's handle takes its connection only now.
	})
	if IsFrozen(err) {
		return err
	}
	return nil
}
