package sqlconn

import (
	"context"
	"database/sql/driver"

	"github.com/nines-go/nines/internal/cpulag"
	"github.com/nines-go/nines/internal/datasource"
	"github.com/nines-go/nines/internal/dialect"
	"github.com/nines-go/nines/internal/pooler"
)

// Shared reports whether the sessions are known to be shared, by Options.Pooler or by detection.
func (c *Connector) Shared() bool { return c.Pooler || c.Detector.Found() }

// adaptToPooler reports whether a new connection shares its sessions, and then makes lib/pq safe. It
// closes the connection if it returns an error.
func (c *Connector) adaptToPooler(ctx context.Context, conn driver.Conn) (bool, error) {
	known := c.Shared() || (c.Probes && c.Detector.Tested())
	if c.Dialect == dialect.Postgres && !known {
		if err := c.detect(ctx, conn); err != nil {
			return false, err
		}
	}

	shared := c.Shared()
	if wrapped, ok := conn.(*Conn); ok && shared {
		wrapped.shared = true
		if c.forDetector(conn).LibPQ {
			wrapped.base = &sharedConn{base: wrapped.base, oneExchange: datasource.BinaryParameters(c.DSN)}
		}
	}
	return shared, nil
}

// detect passes a new connection to the Detector. It closes the connection if it returns an error.
func (c *Connector) detect(ctx context.Context, conn driver.Conn) error {
	route, err := pooler.RouteOf(ctx, c.forDetector(conn))
	switch {
	case err == nil:
	case ctx.Err() == nil && !Lost(err) && dialect.State(err) == "":
		route = pooler.Direct // A test double may refuse any query that it does not expect.
	default:
		_ = conn.Close()
		return err
	}

	// A comparison outlasts its caller. Calls with short deadlines might otherwise never finish one.
	done := make(chan error)
	c.blocked.Go(func() {
		comparing, cancel := cpulag.WithTimeout(context.WithoutCancel(untracked(ctx)), DialTimeout)
		defer cancel()
		_, err := c.Detector.Shares(comparing, route, c.forDetector(conn), c.dialForDetector)

		select {
		case done <- err:
			if err == nil {
				return
			}
		case <-ctx.Done():
		}
		_ = conn.Close()
	})

	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (c *Connector) dialForDetector(ctx context.Context) (_ pooler.Conn, release func(), err error) {
	conn, err := c.dial(ctx)
	if err != nil {
		return pooler.Conn{}, nil, err
	}
	return c.forDetector(conn), func() { _ = conn.Close() }, nil
}

func (c *Connector) forDetector(conn driver.Conn) pooler.Conn {
	base := conn
	if wrapped, ok := conn.(*Conn); ok {
		base = wrapped.base
	}

	pid := pooler.LoginPID(base)
	return pooler.Conn{
		Value: func(ctx context.Context, query string) (string, error) { return queryValue(ctx, conn, query) },
		LibPQ: c.Blocks && pid == 0, // Options.Blocks can be a guess from the driver's name.
		PID:   pid,
	}
}

// driverConn returns the driver's own connection.
func (c *Conn) driverConn() driver.Conn {
	if shared, ok := c.base.(*sharedConn); ok {
		shared.tx = maybeInTx
		return shared.base
	}
	return c.base
}
