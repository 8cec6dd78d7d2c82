package cluster_test

import (
	"testing"

	"github.com/jmoiron/sqlx"
	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/cluster"
	"github.com/nines-go/nines/internal/faultnet"
	"github.com/nines-go/nines/internal/timing"
)

func TestNodeThatReceivesNothingLearnsOfTheLargerGroupFromTheDatabase(t *testing.T) {
	databases(t, func(t *testing.T, open func() *sqlx.DB) {
		t.Parallel()
		db, network := open(), faultnet.New(nil)
		a, b := start(t, cluster.SQLDiscovery(open()), nil), start(t, cluster.SQLDiscovery(open()), nil)
		alone := start(t, cluster.SQLDiscovery(open()), func(c *cluster.Config) { c.Network = network })
		agree(t, a, b, alone)

		network.Cut()
		require.True(t, says(t, alone, cluster.CodeIsolated, "larger group").NotReady)
		for _, n := range []*running{a, b} {
			for _, r := range n.Status().Reasons {
				require.NotEqual(t, cluster.CodeIsolated, r.Code)
			}
		}

		var listed int
		require.NoError(t, db.Get(&listed, "SELECT count(*) FROM ClusterDiscovery WHERE clustername<>'' AND type<>'nines'"))
		require.Zero(t, listed, "a reader that selects a cluster's rows by its name must find only processes")

		network.Heal()
		agree(t, a, b, alone)
		timing.Eventually(t, func() bool {
			var rows int
			err := db.Get(&rows, "SELECT count(*) FROM ClusterDiscovery")
			return err == nil && rows == 3 && alone.Status().Level == cluster.Green
		})

	})
}
