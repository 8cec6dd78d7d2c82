package cluster_test

import (
	"bytes"
	"context"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/cluster"
	"github.com/nines-go/nines/cluster/clustertest"
	"github.com/nines-go/nines/internal/bubble"
	"github.com/nines-go/nines/internal/timing"
)

// A process with the previous protocol version joins and exchanges requests, as in a rolling
// upgrade. The other nodes do not use newer features with it.
func TestProtocolVersionsInteroperate(t *testing.T) {
	ctx := timing.Context(t)
	nodes := group(t, 2, func(_ int, c *cluster.Config) { c.Compress = true })
	old := spawnWith(t, childConfig{Protocol: 1, Stretch: true, Seeds: []string{nodes[0].Addr()}}, nil)
	old.ready(t)
	timing.Eventually(t, func() bool {
		return len(nodes[0].Alive()) == 3 && len(nodes[1].Alive()) == 3 && nodes[0].Stats().Links == 2 && nodes[1].Stats().Links == 2
	})

	for _, n := range nodes {
		n.Handle("echo", func(_ context.Context, _ string, p []byte) ([]byte, error) { return p, nil })
	}
	for i, n := range nodes {
		for _, size := range []int{0, 100, 70 << 10, 1 << 20} {
			p := bytes.Repeat([]byte("0123456789abcde"), size/15+1)[:size]
			for _, topic := range []string{"echo", "back"} {
				got, err := n.Request(ctx, old.id, topic, p)
				require.NoError(t, err)
				require.True(t, bytes.Equal(p, got), "%s %d", topic, size)
			}
		}
		require.Zero(t, n.Features(old.id))
		require.NotZero(t, n.Features(nodes[1-i].ID()))
		timing.Eventually(t, func() bool { return n.Fate(old.id) == cluster.FateAlive }, describe(func() string { return n.Fate(old.id) }))
	}
	old.Kill()
	for _, n := range nodes {
		timing.Eventually(t, func() bool { return n.Fate(old.id) == cluster.FateDead })
	}
}

// A link is not relayed if either end or the only possible relay has the previous protocol version.
func TestRelayNeedsSupportOnAllThreeNodes(t *testing.T) {
	for older := range 4 {
		bubble.Test(t, func(t *testing.T) {
			network := clustertest.New(1)
			var nodes []*cluster.Node
			var runs []chan struct{}
			ctx, cancel := context.WithCancel(context.Background())
			for i, host := range []string{"a", "b", "c"} {
				cfg := network.Config(host)
				cfg.Keys, cfg.InsecureNoKeys = nil, true
				n, err := cluster.New(cfg)
				require.NoError(t, err)
				if i == older {
					n.SetMaxProtocol(1)
				}
				done := make(chan struct{})
				go func() {
					defer close(done)
					_ = n.Run(ctx)
				}()
				nodes, runs = append(nodes, n), append(runs, done)
			}
			time.Sleep(2 * time.Second)
			for _, n := range nodes {
				require.Len(t, n.Alive(), 3)
			}
			network.CutPair("a", "b")
			time.Sleep(5 * time.Second)
			relayed := slices.ContainsFunc(nodes[0].Members(), func(m cluster.Member) bool { return m.ID == nodes[1].ID() && m.Relay == nodes[2].ID() })
			require.Equal(t, older == 3, relayed, "older: %d", older)
			network.Heal()
			time.Sleep(5 * time.Second)
			require.Equal(t, cluster.FateAlive, nodes[0].Fate(nodes[1].ID()))
			cancel()
			for _, done := range runs {
				<-done
			}
			time.Sleep(5 * time.Second)
		})
	}
}
