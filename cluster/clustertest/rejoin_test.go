package clustertest_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/cluster"
	"github.com/nines-go/nines/cluster/cache"
	"github.com/nines-go/nines/cluster/clustertest"
)

// inCluster runs fn on an idle cluster of the given size, once for each seed.
func inCluster(t *testing.T, size int, fn func(t *testing.T, g *group)) {
	each(t, 1, 25, func(t *testing.T, seed uint64, rng *rand.Rand) {
		net := clustertest.New(seed)
		net.Delay(0, 2*time.Millisecond)
		g := start(t, net, hosts(size), insecure)
		defer g.end()
		g.agree(10 * time.Second)
		time.Sleep(between(rng, 3*time.Second, 5*time.Second))
		fn(t, g)
	})
}

func (g *group) within(limit time.Duration, cond func() bool) {
	g.t.Helper()
	_, ok := until(limit, cond)
	require.True(g.t, ok, g.views())
}

func (m *member) ready() bool {
	return !slices.ContainsFunc(m.Status().Reasons, func(r cluster.Reason) bool { return r.NotReady })
}

func (m *member) reports(code string) bool {
	return slices.ContainsFunc(m.Status().Reasons, func(r cluster.Reason) bool { return r.Code == code })
}

// reject makes a running host look like a crashed process.
func reject(net *clustertest.Network, host string) {
	net.DropUDP(host)
	net.Refuse(host)
	net.Reset(host)
}

func TestDatagramsRefuteARefusal(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, g *group) {
		g.net.Refuse("h00")
		g.net.Reset("h00")
		g.watchDeaths(2 * time.Second)
		g.net.Heal()
		g.watchDeaths(3 * time.Second)
	})
}

func TestWitnessRefutesARefusal(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, g *group) {
		g.net.Delay(0, 0)
		g.net.DropUDP("h00")
		g.net.RefuseOneWay("h00", "h01")
		g.net.RefuseOneWay("h01", "h00")
		g.net.Reset("h00")
		g.watchDeaths(6 * time.Second)
		require.True(t, g.nodes[0].reports(cluster.CodeRelayed))
	})
}

func TestAdvancingRowRefutesADeath(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, g *group) {
		a, b := g.nodes[0], g.nodes[1]
		both := func(fate string) func() bool {
			return func() bool { return a.Fate(b.ID()) == fate && b.Fate(a.ID()) == fate }
		}
		reject(g.net, a.host)
		g.within(100*time.Millisecond, both(cluster.FateDead))
		g.within(5*time.Second, both(cluster.FateFailed))
		time.Sleep(15 * time.Second)
		require.EqualValues(t, 1, b.Stats().Events[cluster.EventDead])
	})
}

func TestEverySplitMerges(t *testing.T) {
	for name, fault := range map[string]func(*clustertest.Network, string){
		"reject":    reject,
		"refuse":    func(n *clustertest.Network, host string) { n.Refuse(host); n.Reset(host) },
		"drop TCP":  (*clustertest.Network).DropTCP,
		"drop both": func(n *clustertest.Network, host string) { n.DropTCP(host); n.DropUDP(host) },
	} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, 3, func(t *testing.T, g *group) {
				g.net.FailDiscovery(errors.New("away"))
				for _, d := range []time.Duration{8 * time.Second, 80 * time.Second, 12 * time.Minute}[:choose(1, 2, 3)] {
					for _, m := range g.nodes {
						fault(g.net, m.host)
					}
					time.Sleep(d)
					for _, m := range g.nodes {
						require.Len(t, m.Alive(), 1)
					}
					// With neither datagrams nor discovery, no node can know that another one runs.
					ready := slices.DeleteFunc(slices.Clone(g.nodes), func(m *member) bool { return !m.ready() })
					require.Len(t, ready, map[string]int{"reject": 3, "drop both": 3, "refuse": 1, "drop TCP": 1}[name])
					g.net.Heal()
					require.LessOrEqual(t, g.settle(time.Minute), 2*time.Second, "after %v", d)
				}
			})
		})
	}
}

func TestMemberWithoutTCPIsFailedAndNotReady(t *testing.T) {
	inCluster(t, 6, func(t *testing.T, g *group) {
		bad, rest := g.nodes[0], g.nodes[1:]
		g.net.DropTCP(bad.host)
		g.within(5*time.Second, func() bool { return agreed(rest) && !bad.ready() })
		for range 10 {
			time.Sleep(300 * time.Millisecond)
			require.True(t, agreed(rest) && rest[0].ready() && bad.reports(cluster.CodeIsolated))
		}
		g.net.Heal()
		g.within(2*time.Second, func() bool { return agreed(g.nodes) && bad.ready() })
	})
}

func TestPartitionIsDetectedBeyondTheNeighbors(t *testing.T) {
	inCluster(t, 8, func(t *testing.T, g *group) {
		g.net.Partition(hosts(4))
		g.within(1500*time.Millisecond, func() bool { return agreed(g.nodes[:4]) && agreed(g.nodes[4:]) })
	})
}

func TestLossIsReportedInOrderOnBothEnds(t *testing.T) {
	inCluster(t, 2, func(t *testing.T, g *group) {
		release := make(chan struct{})
		var logs [2]chan string
		for i, m := range g.nodes {
			logs[i] = make(chan string, 8)
			m.Handle("t", func(ctx context.Context, _ string, b []byte) ([]byte, error) {
				select {
				case <-release:
				case <-ctx.Done():
				}
				logs[i] <- string(b)
				return nil, nil
			})
			m.HandleLoss("t", func(peer string, session uint64) { logs[i] <- fmt.Sprint(peer, session) })
			m.HandleLoss("t", func(string, uint64) { t.Error("called after stop") })()
		}
		a, b := g.nodes[0], g.nodes[1]
		post := func(text string) {
			require.NoError(t, a.TryPost(b.ID(), "t", []byte(text)))
			require.NoError(t, b.TryPost(a.ID(), "t", []byte(text)))
			time.Sleep(2 * time.Second)
		}
		post("before")
		g.net.Partition([]string{a.host})
		g.net.Reset(a.host)
		post("lost")
		pending := make(chan error, 1)
		go func() { pending <- b.Send(t.Context(), a.ID(), "t", nil) }()
		require.ErrorIs(t, a.TryPost(b.ID(), "t", make([]byte, 60<<20)), cluster.ErrNoMember)
		time.Sleep(time.Second)
		require.Equal(t, cluster.FateFailed, a.Fate(b.ID()), "an overflow is no evidence of death")
		g.net.Heal()
		require.ErrorIs(t, <-pending, cluster.ErrNoMember)
		g.settle(2 * time.Second)
		post("after")
		close(release)
		for i, log := range logs {
			require.Equal(t, []string{"before", g.nodes[1-i].ID() + "1", "after"}, []string{<-log, <-log, <-log})
		}
	})
}

func TestCacheIsFlushedOnlyAfterASeparationOrACrash(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, g *group) {
		c, err := cache.New(cache.Config[int]{
			Node: g.nodes[0].Node, Name: "c", Load: func(context.Context, string) (int, error) { return 0, nil },
		})
		require.NoError(t, err)
		expect := func(loads int, after string) {
			time.Sleep(2 * time.Second)
			_, err := c.Get(t.Context(), "k")
			require.NoError(t, err)
			require.EqualValues(t, loads, c.Stats().Loads, after)
		}
		expect(1, "the start")
		require.NoError(t, g.nodes[1].Shutdown(t.Context()))
		expect(1, "a leave")
		for i := range 3 {
			m := g.add("looping", insecure)
			expect(1+i, "a join")
			g.net.Kill(m.host)
			m.stop()
			expect(2+i, "a crash")
		}
		g.net.Reset("h00")
		expect(4, "a reset")
		reject(g.net, "h00")
		time.Sleep(200 * time.Millisecond)
		g.net.Heal()
		expect(5, "a refuted death")
	})
}
