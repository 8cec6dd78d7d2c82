package cluster

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/cluster/internal/membership"
)

// A process can renew its row and crash before a starting node has met it.
func TestRenewalOfAProcessWithoutAPortProvesLifeBriefly(t *testing.T) {
	now, rows := time.Now(), newDiscoveryRows()
	table := membership.New(&membership.Info{ID: "self"}, membership.Config{}, now)
	for _, pinged := range []time.Time{now.Add(-time.Minute), now} {
		rows.record(table, []Entry{
			{ID: "portless", Hostname: placeholderAddress().Host, GossipPort: DefaultPort, LastPingAt: pinged},
			{ID: "tcp", Hostname: "10.0.0.1", LastPingAt: pinged},
		}, false, now, now)
	}
	require.True(t, rows.outsiders["portless"].running(now.Add(rowProbation/2)))
	require.False(t, rows.outsiders["portless"].running(now.Add(rowProbation)))
	require.True(t, rows.outsiders["tcp"].running(now.Add(time.Minute)), "it may be of a release that renews once a minute")
}
