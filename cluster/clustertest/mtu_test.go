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

// narrowHost imitates an MTU black hole: once mtu is set, a stream stalls at its first larger
// write or read.
type narrowHost struct {
	*clustertest.Host
	mtu atomic.Int64
}

func (h *narrowHost) drops(n int) bool {
	mtu := h.mtu.Load()
	return mtu > 0 && int64(n) > mtu
}

// addNarrow adds a member and then limits the size of its packets.
func addNarrow(g *group, mtu int64) (*narrowHost, *member) {
	host := &narrowHost{Host: g.net.Host("narrow")}
	bad := g.add("narrow", func(c *cluster.Config) { insecure(c); c.Network = host })
	g.settle(2 * time.Second)
	host.mtu.Store(mtu)
	return host, bad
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
		if c.deaf = c.deaf || c.host.drops(n); !c.deaf {
			return n, err
		} else if err != nil {
			return 0, err
		}
	}
}

func (c *narrowConn) Write(b []byte) (int, error) {
	if c.stalled = c.stalled || c.host.drops(len(b)); c.stalled {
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
		host, bad := addNarrow(g, 1400)
		bad.TryBroadcast("large", make([]byte, 8<<10))
		g.within(5*time.Second, func() bool { return agreed(g.nodes[:2]) && !bad.ready() })
		time.Sleep(10 * time.Second)
		require.Zero(t, g.nodes[0].Stats().Events[cluster.EventBack])
		host.mtu.Store(0)
		g.agree(2 * time.Second)
	})
}

func TestOneStalledLinkMakesTheOtherMembersTestTheirs(t *testing.T) {
	for name, mtu := range map[string]int64{"a tunnel": 1400, "just below the size of a handshake": 4000} {
		// One of the three is not a neighbor of the narrow host, and so rarely pings it.
		for i, receiver := range hosts(3) {
			t.Run(name+" to "+receiver, func(t *testing.T) {
				inCluster(t, 3, func(t *testing.T, g *group) {
					_, bad := addNarrow(g, mtu)
					require.NoError(t, bad.TryPost(g.nodes[i].ID(), "large", make([]byte, 16<<10)))
					g.within(7*time.Second, func() bool { return agreed(g.nodes[:3]) && !bad.ready() })
				})
			})
		}
	}
}
