package jobs_test

import (
	"context"
	"io"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/jobs"
	"github.com/nines-go/nines/jobs/internal/store"
)

// A process that freezes or is cut off in the middle of a claim must not keep its jobs locked.
func TestStalledClaimReleasesItsJobs(t *testing.T) {
	forEach(t, func(t *testing.T, b *testbed) {
		if b.driver == "sqlite" {
			t.Skip("SQLite has no server that could end the transaction")
		}
		stalled, other := b.runner(nil), b.runner(nil)
		addNote(t, other, succeed, nil)
		id, s := b.put(stalled, "", nil), stalled.Store()
		production, err := jobs.New(jobs.Config{DB: b.db()})
		require.NoError(t, err)
		s.IdleTimeout = production.Store().IdleTimeout
		err = s.Nodes().Register(t.Context(), store.Node{ID: "stalled"})
		require.NoError(t, err)
		err = s.InTx(t.Context(), func(tx *store.Store) error {
			claimed, _, err := tx.Claims().Claim(t.Context(), store.Claim{
				Owner: "stalled", Queue: "default", Kinds: []store.Kind{{Name: "note", MaxAttempts: 1}}, Limit: 1,
			})
			require.NoError(t, err)
			require.Len(t, claimed, 1)
			b.run(other)
			b.awaitState(other, id, "succeeded")
			return nil
		})
		require.Error(t, err, "the commit of the stalled claim")
	})
}

// The application shares the pool, and its own transactions may be idle for long.
func TestTransactionsRestoreTheIdleTimeout(t *testing.T) {
	forEach(t, func(t *testing.T, b *testbed) {
		query := map[string]string{
			"postgres": `SHOW idle_in_transaction_session_timeout`, "mysql": `SELECT @@wait_timeout`,
		}[b.driver]
		if query == "" {
			t.Skip("one driver per server is enough")
		}
		db := open(t, b.driver, b.dsn)
		s := b.runner(func(cfg *jobs.Config) { cfg.DB = db }).Store()
		db.SetMaxOpenConns(1)
		var before, after string
		require.NoError(t, db.Get(&before, query))
		for _, end := range []string{"commit", "error", "cancel"} {
			ctx, cancel := context.WithCancel(t.Context())
			err := s.InTx(ctx, func(*store.Store) error {
				switch end {
				case "error":
					return io.EOF
				case "cancel":
					cancel()
				}
				return nil
			})
			cancel()
			require.Equal(t, end == "commit", err == nil, "%s: %v", end, err)
			require.NoError(t, db.Get(&after, query))
			require.Equal(t, before, after, end)
		}
	})
}
