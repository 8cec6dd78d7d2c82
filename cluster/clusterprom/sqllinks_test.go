package clusterprom_test

import (
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/cluster"
	"github.com/nines-go/nines/cluster/clusterprom"
)

func TestPeersWithoutAddressesKeepTheirOwnSeries(t *testing.T) {
	source := fixed{
		stats: cluster.Stats{ID: "1", SQLBytes: 9, Peers: []cluster.PeerStats{{ID: "2", Database: true}, {ID: "3"}}},
		members: []cluster.Member{
			{ID: "2", Name: "localhost", State: cluster.FateAlive}, {ID: "3", Name: "localhost", State: cluster.FateSuspect},
		},
	}
	require.NoError(t, testutil.CollectAndCompare(clusterprom.NewCollector(source, nil), strings.NewReader(`
# HELP nines_cluster_peer_database 1 while the link to the peer goes through the database.
# TYPE nines_cluster_peer_database gauge
nines_cluster_peer_database{address="2",peer="localhost"} 1
nines_cluster_peer_database{address="3",peer="localhost"} 0
# HELP nines_cluster_sql_link_written_bytes_total Bytes charged to the budget of SQLLinks.
# TYPE nines_cluster_sql_link_written_bytes_total counter
nines_cluster_sql_link_written_bytes_total 9
`), "nines_cluster_peer_database", "nines_cluster_sql_link_written_bytes_total"))
}

func TestCertificateExpiryIsAbsentWithoutTLS(t *testing.T) {
	const name = "nines_cluster_certificate_expiry_timestamp_seconds"
	require.Zero(t, testutil.CollectAndCount(clusterprom.NewCollector(fixed{}, nil), name))
	source := fixed{stats: cluster.Stats{CertificateExpiry: time.Unix(2000, 0)}}
	require.NoError(t, testutil.CollectAndCompare(clusterprom.NewCollector(source, nil), strings.NewReader(`
# HELP `+name+` When this node's certificate, or an authority of its chain, expires, in seconds since the epoch. Absent without TLS.
# TYPE `+name+` gauge
`+name+` 2000
`), name))
}
