package tests

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/cluster"
)

// A proxy or network policy can reject a new process's first connections. A list of seeds does not
// show whether others run, so its hub must not start a second history of their topics.
func TestNewHubWaitsForASeedThatRefusesBriefly(t *testing.T) {
	t.Parallel()
	simulate(t, cluster.SQLLinks{}, func(g *group, _ named) {
		t, a := g.t, g.start("a")[0]
		old := runHubs(g)[0]
		s, err := old.Subscribe(t.Context(), "news", nil)
		require.NoError(t, err)
		defer s.Close()
		deliver(t, old, "news", s)

		g.net.Refuse("b")
		time.AfterFunc(500*time.Millisecond, g.net.Heal)
		g.nodes = nil // runHubs must skip a
		g.add("b", func(c *cluster.Config) { c.SQLLinks, c.Discovery = nil, cluster.StaticDiscovery(a.Addr()) })
		deliver(t, runHubs(g)[0], "news", s)
	})
}
