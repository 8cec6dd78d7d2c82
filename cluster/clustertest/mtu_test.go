package clustertest_test

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/cluster"
	"github.com/nines-go/nines/cluster/clustertest"
)

// narrowHost imitates an MTU black hole: once narrow is set, a stream stalls at its first large
// write or read.
type narrowHost struct {
	*clustertest.Host
	narrow atomic.Bool
}

type narrowConn struct {
	net.Conn
	host    *narrowHost
	stalled bool
	deaf    bool
}

func (c *narrowConn) Read(b []byte) (int, error) {
	for {
		n, err := c.Conn.Read(b)
		if c.deaf = c.deaf || c.host.narrow.Load() && n > 1400; !c.deaf {
			return n, err
		} else if err != nil {
			return 0, err
		}
	}
}

func (c *narrowConn) Write(b []byte) (int, error) {
	if c.stalled = c.stalled || c.host.narrow.Load() && len(b) > 1400; c.stalled {
		return len(b), nil
	}
	return c.Conn.Write(b)
}

func (h *narrowHost) Dial(ctx context.Context, addr string) (net.Conn, error) {
	c, err := h.Host.Dial(ctx, addr)
	return &narrowConn{Conn: c, host: h}, err
}

func (h *narrowHost) Listen(ctx context.Context, addr string) (net.Listener, error) {
	l, err := h.Host.Listen(ctx, addr)
	return narrowListener{l, h}, err
}

type narrowListener struct {
	net.Listener
	host *narrowHost
}

func (l narrowListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	return &narrowConn{Conn: c, host: l.host}, err
}

func TestMemberBehindAnMTUBlackHoleStaysFailed(t *testing.T) {
	inCluster(t, 2, func(t *testing.T, g *group) {
		host := &narrowHost{Host: g.net.Host("narrow")}
		bad := g.add("narrow", func(c *cluster.Config) { insecure(c); c.Network = host })
		g.settle(2 * time.Second)
		host.narrow.Store(true)
		bad.TryBroadcast("large", make([]byte, 8<<10))
		g.within(5*time.Second, func() bool { return agreed(g.nodes[:2]) && !bad.ready() })
		time.Sleep(10 * time.Second)
		require.Zero(t, g.nodes[0].Stats().Events[cluster.EventBack])
		host.narrow.Store(false)
		g.agree(2 * time.Second)
	})
}

func TestOneStalledLinkMakesTheOtherMembersTestTheirs(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, g *group) {
		host := &narrowHost{Host: g.net.Host("narrow")}
		bad := g.add("narrow", func(c *cluster.Config) { insecure(c); c.Network = host })
		g.settle(2 * time.Second)
		host.narrow.Store(true)
		require.NoError(t, bad.TryPost(g.nodes[0].ID(), "large", make([]byte, 8<<10)))
		g.within(7*time.Second, func() bool { return agreed(g.nodes[:3]) && !bad.ready() })
	})
}
