package cache_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/cluster"
	"github.com/nines-go/nines/cluster/clustertest"
	"github.com/nines-go/nines/internal/testrig/timing"
)

// Peers skip a member as soon as it has announced its leave, which is before its Run ends.
func TestLeavingNodeUsesItsCacheOnlyWhilePeersWaitForIt(t *testing.T) {
	simulated(t, 3, func(t *testing.T, _ *clustertest.Network, db *truth, nodes []*server) {
		leaving := nodes[2]
		require.Zero(t, get(t, leaving, "k"))
		require.NoError(t, leaving.Drain(timing.Context(t)))
		require.Zero(t, get(t, leaving, "k"))
		require.EqualValues(t, 1, db.loads.Load(), "a draining node keeps its entries")

		go func() { _ = leaving.Shutdown(t.Context()) }()
		for nodes[0].Fate(leaving.ID()) != cluster.FateLeft {
			time.Sleep(time.Millisecond)
		}
		db.set("k", 1)
		require.NoError(t, nodes[0].Invalidate(timing.Context(t), "k"))
		require.Equal(t, 1, get(t, leaving, "k"))
	})
}

// One end of a new link comes up before the other, which still skips the member meanwhile.
func TestReturningNodeUsesItsCacheOnlyOncePeersWaitForIt(t *testing.T) {
	for away := 10 * time.Second; away < 11*time.Second; away += 170 * time.Millisecond {
		t.Run(fmt.Sprint(away), func(t *testing.T) {
			simulated(t, 2, func(t *testing.T, net *clustertest.Network, db *truth, nodes []*server) {
				writer, returning := nodes[0], nodes[1]
				net.Delay(10*time.Millisecond, 10*time.Millisecond)
				net.Partition([]string{"n1"})
				time.Sleep(away)
				net.Heal()
				for returning.Fate(writer.ID()) != cluster.FateAlive {
					time.Sleep(time.Millisecond)
				}
				linked := time.Now()
				for !returning.Authoritative() {
					time.Sleep(time.Millisecond)
				}
				require.Less(t, time.Since(linked), 500*time.Millisecond)

				require.Zero(t, get(t, returning, "k"))
				db.set("k", 1)
				require.NoError(t, writer.Invalidate(timing.Context(t), "k"))
				require.Equal(t, 1, get(t, returning, "k"))
			})
		})
	}
}
