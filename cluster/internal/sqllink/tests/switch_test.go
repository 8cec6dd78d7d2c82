package tests

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/cluster"
)

// stallDuring injects a fault between two busy nodes whose statements take the given time. It
// returns the longest wait of a request, and requires that no member has failed.
func stallDuring(t *testing.T, fault string, statement time.Duration) (stall time.Duration) {
	simulate(t, cluster.SQLLinks{}, func(g *group, _ named) {
		nodes := g.start("a", "b")
		for _, n := range nodes {
			n.db.delay.Store(int64(statement))
		}
		stop := g.traffic(200*time.Millisecond, 2000)
		time.Sleep(500 * time.Millisecond)
		faults[fault](g, nodes[1])
		g.await(true, nodes...)
		stall = stop()
	})
	t.Logf("%s with statements of %v: %v", fault, statement, stall)
	return stall
}

func TestLinkMovesToTheTableBeforeItIsDown(t *testing.T) {
	t.Parallel()
	for _, fault := range []string{"partition", "one-way", "mtu"} {
		require.Less(t, stallDuring(t, fault, 0), time.Second, fault)
	}
}

func TestSlowDatabaseBehindARejectingFirewallIsNoDeath(t *testing.T) {
	t.Parallel()
	require.Less(t, stallDuring(t, "rejected", 60*time.Millisecond), 3*time.Second)
}

func TestRejectedLinkMovesWithoutBackoff(t *testing.T) {
	t.Parallel()
	require.Less(t, stallDuring(t, "rejected", 0), 50*time.Millisecond)
}

func TestSlowHandshakeThroughTheTableIsNotRestarted(t *testing.T) {
	t.Parallel()
	require.Less(t, stallDuring(t, "mtu", 70*time.Millisecond), 5*time.Second)
}

func TestShortStallDoesNotMoveALink(t *testing.T) {
	t.Parallel()
	simulate(t, cluster.SQLLinks{}, func(g *group, _ named) {
		a := g.start("a", "b")[0]
		for range 4 { // at different points between two heartbeats
			g.net.DropTCP("b")
			time.Sleep(450 * time.Millisecond)
			g.net.Heal()
			time.Sleep(610 * time.Millisecond)
			require.False(g.t, a.Stats().Peers[0].Database)
		}
	})
}

func TestCrashAfterAStallIsDetectedAsDeath(t *testing.T) {
	t.Parallel()
	simulate(t, cluster.SQLLinks{}, func(g *group, _ named) {
		nodes := g.start("a", "b")
		nodes[1].db.down.Store(true)
		g.net.Pause("b")
		time.Sleep(600 * time.Millisecond)
		g.net.Kill("b")
		time.Sleep(450 * time.Millisecond)
		require.Equal(g.t, cluster.FateDead, nodes[0].Fate(nodes[1].ID()))
	})
}

// The links between nodes that are not neighbors are idle, and stall at their first large message.
func TestMessageThatCrossesTwoLinksWaitsOnce(t *testing.T) {
	t.Parallel()
	simulate(t, cluster.SQLLinks{}, func(g *group, _ named) {
		nodes := g.start(names(5)...)
		slices.SortFunc(nodes, func(a, b *node) int { return strings.Compare(a.ID(), b.ID()) })
		time.Sleep(3 * time.Second)
		nodes[4].host.narrow.Store(true)
		began := time.Now()
		requireEcho(g.t, nodes[1], nodes[4], 2000)
		requireEcho(g.t, nodes[4], nodes[2], 2000)
		g.t.Log("waited", time.Since(began))
		require.Less(g.t, time.Since(began), 1300*time.Millisecond)
	})
}
