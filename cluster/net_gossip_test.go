package cluster_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/cluster/clustertest"
)

func TestHealthScoreFollowsMissedProbes(t *testing.T) {
	simulated(t, func(t *testing.T, net *clustertest.Network) {
		n := group(t, 3, on(net))[0]
		time.Sleep(10 * time.Second)
		require.Zero(t, n.Stats().HealthScore)
		net.Delay(300*time.Millisecond, 300*time.Millisecond) // a probe may take 500 ms
		time.Sleep(20 * time.Second)
		require.Equal(t, 8, n.Stats().HealthScore)
		net.Delay(0, 0)
		time.Sleep(20 * time.Second)
		require.Zero(t, n.Stats().HealthScore)
	})
}
