package tests

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/cluster"
	"github.com/nines-go/nines/cluster/cache"
)

// After the first crash, the others hold leases. The second crash leaves one behind.
func TestLeaseOfANodeWithoutAPortEndsSoon(t *testing.T) {
	t.Parallel()
	simulate(t, cluster.SQLLinks{Only: true}, func(g *group, _ named) {
		g.start("a", "b", "c")
		t, a, b, c := g.t, g.nodes[0], g.nodes[1], g.nodes[2]
		values, err := cache.New(cache.Config[int]{
			Node: a.Node, Name: "values", Load: func(context.Context, string) (int, error) { return 0, nil },
		})
		require.NoError(t, err)
		defer values.Close()
		crash := func(n *node) {
			n.db.down.Store(true)
			g.net.Kill(n.name)
			n.kill()
		}
		crash(c)
		time.Sleep(2 * time.Second)
		require.True(t, b.Authoritative())

		g.net.FailDiscovery(errDown)
		began := time.Now()
		time.Sleep(2 * time.Second)
		require.False(t, b.Authoritative(), "its lease must end before the others stop waiting for it")
		crash(b)
		g.net.FailDiscovery(nil)
		require.NoError(t, values.Invalidate(t.Context(), "key"))
		require.Less(t, time.Since(began), 4*time.Second)
	})
}
