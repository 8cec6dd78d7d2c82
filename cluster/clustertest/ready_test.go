package clustertest_test

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/cluster"
	"github.com/nines-go/nines/cluster/clustertest"
)

func TestRefusingTwinIsRed(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, g *group) {
		reject(g.net, "young")
		old, young := g.nodes[0], g.add("young", insecure)
		apart := func() bool { return old.reports(cluster.CodeUnreachable) && young.reports(cluster.CodeUnreachable) }
		g.within(8*time.Second, apart)
		time.Sleep(30 * time.Second)
		require.True(t, apart() && old.ready() && !young.ready())
		young.stop()
		g.within(15*time.Second, func() bool { return !old.reports(cluster.CodeUnreachable) })
	})
}

func TestTwinsThatAdvertiseOneAddressAreRed(t *testing.T) {
	inCluster(t, 0, func(t *testing.T, g *group) {
		same := func(c *cluster.Config) { c.AdvertiseAddr = "127.0.0.1" }
		old, young := g.add("old", same), g.add("young", same)
		time.Sleep(10 * time.Second)
		require.True(t, old.reports(cluster.CodeUnreachable) && old.ready() && !young.ready())
	})
}

func TestRowOfALostHostDelaysReadinessBriefly(t *testing.T) {
	inCluster(t, 2, func(t *testing.T, g *group) {
		g.net.Partition(hosts(2))
		g.end()
		next := g.add("next", nil)
		g.within(11*time.Second, func() bool { return next.Check(t.Context()) == nil })
	})
}

func TestNodeOnACopyOfTheDatabaseIsRefused(t *testing.T) {
	inCluster(t, 2, func(t *testing.T, g *group) {
		rows, err := g.net.Discovery().Seeds(t.Context(), "test")
		require.NoError(t, err)
		restored := clustertest.New(2).Discovery()
		for _, row := range rows {
			require.NoError(t, restored.Register(t.Context(), row))
		}
		staging := g.add("staging", func(c *cluster.Config) { insecure(c); c.Discovery = restored })
		time.Sleep(3 * time.Second)
		require.ErrorContains(t, staging.Check(t.Context()), "cannot find this node in its own discovery table")
		g.net.FailDiscovery(errors.New("away"))
		time.Sleep(3 * time.Second)
		require.True(t, agreed(g.nodes[:2]) && agreed(g.nodes[2:]) && staging.ready(), g.views())
	})
}

func TestMinMembersGatesOnlyTheStart(t *testing.T) {
	inCluster(t, 0, func(t *testing.T, g *group) {
		change := func(c *cluster.Config) { c.MinMembers, c.Zone = 2, "zone-"+c.NodeName }
		a := g.add("a", change)
		time.Sleep(6 * time.Second)
		require.True(t, !a.ready() && a.reports(cluster.CodeMinMembers))
		b := g.add("b", change)
		g.within(time.Second, a.ready)
		require.Equal(t, "zone-b", a.Zone(b.ID()))
		require.Equal(t, "zone-a", a.Members()[0].Zone)
		require.NoError(t, b.Shutdown(t.Context()))
		require.True(t, a.ready())
	})
}

func TestDownMembersAreReportedUntilReplacedOrForgotten(t *testing.T) {
	inCluster(t, 0, func(t *testing.T, g *group) {
		change := func(c *cluster.Config) { c.NodeName, c.ForgetAfter = "localhost", 10*time.Second }
		killed, lost, stays := g.add("a", change), g.add("b", change), g.add("c", change)
		time.Sleep(3 * time.Second)
		g.net.Kill(killed.host)
		g.net.Partition([]string{lost.host})
		killed.stop()
		lost.stop()
		time.Sleep(2 * time.Second)
		require.Len(t, stays.Status().Reasons, 2, "a namesake is no successor")
		next := g.add("d", change)
		time.Sleep(2 * time.Second)
		require.Len(t, stays.Status().Reasons, 1, "one process replaces one member")
		g.within(10*time.Second, func() bool { return stays.Check(t.Context()) == nil && next.Check(t.Context()) == nil })
		time.Sleep(2 * time.Second)
		rows, err := g.net.Discovery().Seeds(t.Context(), "test")
		require.NoError(t, err)
		require.Len(t, rows, 2)
	})
}
