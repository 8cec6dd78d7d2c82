package dbrouter_test

import (
	"maps"
	"slices"
	"testing"
)

// The router's guarantees hold on every kind of server and with every driver. The subtests run in
// order on one cluster of each kind, and the last one changes its primary.
func TestConformance(t *testing.T) {
	t.Parallel()
	t.Run("sqlite", func(t *testing.T) { // SQLite has neither lag nor failover
		t.Parallel()
		s := single(t)
		s.book(t)
		t.Run("own reads", func(t *testing.T) { testOwnReads(t, s) })
		t.Run("tokens", func(t *testing.T) { testTokensOfAFile(t, s) })
		t.Run("replace", func(t *testing.T) { testReplace(t, s) })
	})
	names := only("postgres", "pgbouncer", "mariadb") // the pooler is reached through pgx
	if names == nil {
		names = slices.Sorted(maps.Keys(conformanceKinds))
	}
	setups(t, 2, func(t *testing.T, s *setup) {
		s.book(t)
		t.Run("own reads", func(t *testing.T) { testOwnReads(t, s) })
		t.Run("reads without a session", func(t *testing.T) { testReadsWithoutSession(t, s) })
		t.Run("own writes without a master", func(t *testing.T) { testOwnWritesWithoutMaster(t, s) })
		t.Run("reader under lag", func(t *testing.T) { testReaderStaysOnReplica(t, s) })
		t.Run("first statement", func(t *testing.T) { testFirstStatementRefused(t, s) })
		t.Run("tokens", func(t *testing.T) { testStrangeTokens(t, s) })
		t.Run("monotonic", func(t *testing.T) { testMonotonic(t, s) })
		t.Run("refused", func(t *testing.T) { testRefusedRunsOnce(t, s) })
		t.Run("slow queries", func(t *testing.T) { testSlowQueries(t, s) })
		t.Run("lag", func(t *testing.T) { testLag(t, s) })
		t.Run("database/sql", func(t *testing.T) { testDBOnACluster(t, s) })
		t.Run("replace", func(t *testing.T) { testReplace(t, s) })
		t.Run("outages", func(t *testing.T) { testOutages(t, s) })
		t.Run("fail-over", func(t *testing.T) { testFailOver(t, s) })
	}, names...)
}
