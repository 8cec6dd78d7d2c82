package s3store

import (
	"context"
	"net"
	"time"
)

// stallDialer returns a dial function whose connections fail if a read or write makes no progress
// for limit. The total time of a transfer is not limited.
func stallDialer(d *net.Dialer, limit time.Duration) func(ctx context.Context, network, addr string) (net.Conn, error) {
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		c, err := d.DialContext(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		return &stallConn{c, limit}, nil
	}
}

// stallConn is a connection on which each Read and Write has its own deadline.
type stallConn struct {
	net.Conn
	limit time.Duration
}

func (c *stallConn) Read(b []byte) (int, error) {
	if err := c.SetReadDeadline(time.Now().Add(c.limit)); err != nil {
		return 0, err
	}
	return c.Conn.Read(b)
}

// Write also extends the deadline of the Read that waits for the response, which may have started
// while the connection was idle.
func (c *stallConn) Write(b []byte) (int, error) {
	if err := c.SetDeadline(time.Now().Add(c.limit)); err != nil {
		return 0, err
	}
	return c.Conn.Write(b)
}
