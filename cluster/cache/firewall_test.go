package cache_test

import (
	"fmt"
	"runtime"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/cluster"
	"github.com/nines-go/nines/cluster/clustertest"
	"github.com/nines-go/nines/internal/part/serving"
	"github.com/nines-go/nines/internal/testrig/timing"
)

// slowChecks lets other goroutines run while a node computes its verdict, as a busy machine does.
type slowChecks struct{}

func (slowChecks) Refresh() {}

func (slowChecks) Health() serving.Health {
	for range 2000 {
		runtime.Gosched()
	}
	return serving.Health{}
}

// A firewall makes a member look dead while it still uses its cache. The member's end fails the
// request that was waiting for it, which must not count as an acknowledgement.
func TestInvalidateWaitsForAMemberThatOnlyLooksDead(t *testing.T) {
	for _, state := range []string{cluster.FateAlive, cluster.FateDraining} {
		t.Run(state, func(t *testing.T) {
			simulated(t, 3, func(t *testing.T, net *clustertest.Network, db *truth, nodes []*server) {
				cut := nodes[2]
				if state == cluster.FateDraining {
					require.NoError(t, cut.Drain(timing.Context(t)))
				}
				require.Zero(t, get(t, cut, "k"))
				nodes[0].Node.Internal().AddChecks(slowChecks{})

				net.Pause("n2") // It notices the separation a little later than the others.
				time.AfterFunc(500*time.Millisecond, func() { net.Resume("n2") })
				net.DropUDP("n2")
				net.Refuse("n2")
				net.Reset("n2")

				db.set("k", 1)
				began := time.Now()
				require.NoError(t, nodes[0].Invalidate(timing.Context(t), "k"))
				require.Equal(t, 1, get(t, cut, "k"))
				require.Less(t, time.Since(began), 3*time.Second)
			})
		})
	}
}

// A member that took this node for dead ends their session when they meet again. That fails the
// request too, while the member may not know yet that it has missed something.
func TestInvalidateReachesAMemberThatEndedTheSession(t *testing.T) {
	for away := 200 * time.Millisecond; away < time.Second; away += 100 * time.Millisecond {
		t.Run(fmt.Sprint(away), func(t *testing.T) {
			simulated(t, 2, func(t *testing.T, net *clustertest.Network, db *truth, nodes []*server) {
				net.Delay(10*time.Millisecond, 10*time.Millisecond)
				net.Pause("n1") // Its dials are not refused, so only n0 sees a death.
				net.DropUDP("n1")
				net.Refuse("n1")
				net.Reset("n1")
				time.Sleep(away)
				require.Equal(t, cluster.FateDead, nodes[0].Fate(nodes[1].ID()))
				require.Zero(t, get(t, nodes[0], "k"))

				net.Heal()
				net.Resume("n1")
				db.set("k", 1)
				began := time.Now()
				require.NoError(t, nodes[1].Invalidate(timing.Context(t), "k"))
				require.Equal(t, 1, get(t, nodes[0], "k"))
				require.Less(t, time.Since(began), time.Second, "the request goes out on the new link")
			})
		})
	}
}
