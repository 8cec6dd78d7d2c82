package cluster_test

import (
	"testing"
	"time"

	"github.com/nines-go/nines/cluster"
	"github.com/nines-go/nines/cluster/clustertest"
	"github.com/nines-go/nines/internal/bubble"
)

// simulated runs test in a bubble, with a network in memory. Time passes when all wait: how fast the machine is, and what else it does, is no
// part of what is seen. Real sockets and processes are in real_test.go.
func simulated(t *testing.T, test func(t *testing.T, net *clustertest.Network)) {
	t.Helper()
	bubble.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(5 * time.Second) }) // the timers of the gossip library, when all nodes have ended
		test(t, clustertest.New(1))
	})
}

// on puts each node on the host of that network that has its name.
func on(net *clustertest.Network) func(i int, c *cluster.Config) {
	return func(_ int, c *cluster.Config) { place(net, c) }
}

func place(net *clustertest.Network, c *cluster.Config) {
	c.Network, c.BindAddr = net.Host(c.NodeName), ""
}

// named is a change of start for a node of that name on that network.
func named(net *clustertest.Network, name string) func(c *cluster.Config) {
	return func(c *cluster.Config) {
		c.NodeName = name
		place(net, c)
	}
}
