package cache_test

import (
	"errors"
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
	for i := range 16 {
		// After the shorter partitions, the old connection continues.
		away := []time.Duration{2660 * time.Millisecond, 10 * time.Second}[i/8] + time.Duration(i%8)*73*time.Millisecond
		t.Run(fmt.Sprint(away), func(t *testing.T) {
			simulated(t, 2, func(t *testing.T, net *clustertest.Network, db *truth, nodes []*server) {
				writer, returning := nodes[0], nodes[1]
				net.Delay(60*time.Millisecond, 60*time.Millisecond)
				time.Sleep(2 * time.Second)
				net.Partition([]string{"n1"})
				time.Sleep(away)
				net.CutOneWay("n1", "n0") // The two directions do not recover together.
				net.Partition()
				time.Sleep(300 * time.Millisecond)
				net.Heal()
				var needless time.Duration
				for ; !returning.Authoritative(); time.Sleep(time.Millisecond) {
					if len(writer.Alive()) == 2 && len(returning.Alive()) == 2 {
						needless += time.Millisecond
					}
				}
				require.Len(t, writer.Alive(), 2)
				require.Less(t, needless, 500*time.Millisecond)

				require.Zero(t, get(t, returning, "k"))
				db.set("k", 1)
				require.NoError(t, writer.Invalidate(timing.Context(t), "k"))
				require.Equal(t, 1, get(t, returning, "k"))
			})
		})
	}
}

// A member that is gone from discovery has left, even if its announcement was lost.
func TestLostLeaveDoesNotMakeInvalidateDependOnDiscovery(t *testing.T) {
	simulated(t, 2, func(t *testing.T, net *clustertest.Network, _ *truth, nodes []*server) {
		require.NoError(t, nodes[1].Drain(timing.Context(t)))
		net.Partition([]string{"n1"})
		require.NoError(t, nodes[1].Shutdown(timing.Context(t)))
		time.Sleep(20 * time.Second)

		net.FailDiscovery(errors.New("away"))
		time.Sleep(5 * time.Second)
		require.True(t, nodes[0].Authoritative())
		require.NoError(t, nodes[0].Invalidate(timing.Context(t), "k"))
	})
}
