package dbrouter_test

import (
	"context"
	"testing"
	"time"

	"github.com/jmoiron/sqlx"
	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/dbrouter"
)

func TestIdleTransactionLosesItsLocks(t *testing.T) {
	t.Parallel()
	engines(t, false, func(t *testing.T, e engine) {
		cfg := e.config()
		cfg.MaxOpenConns = 1
		r, err := dbrouter.Open(t.Context(), cfg)
		require.NoError(t, err)
		t.Cleanup(func() { r.Close() })
		setting := func() (value string) {
			query := e.pick("SHOW idle_in_transaction_session_timeout", "SELECT @@wait_timeout")
			require.NoError(t, r.Master().GetContext(t.Context(), &value, query))
			return value
		}
		original := setting()
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		defer cancel()

		attempts := 0
		require.NoError(t, r.RunTx(dbrouter.WithIdleTransactionTimeout(ctx, time.Second), nil, func(tx *sqlx.Tx) error {
			_, err := tx.ExecContext(ctx, "UPDATE t SET v = v + 1")
			if attempts++; attempts == 1 && err == nil {
				_, err = e.bare.ExecContext(ctx, "UPDATE t SET v = v + 10")
				require.NoError(t, err, "waiting for the lock of the idle transaction")
				_, err = tx.ExecContext(ctx, "SELECT 1")
			}
			return err
		}))
		var v int
		require.NoError(t, e.bare.Get(&v, "SELECT v FROM t"))
		require.Equal(t, 11, v)
		require.Equal(t, original, setting(), "after a commit")

		tx, err := r.DB().BeginTx(dbrouter.WithIdleTransactionTimeout(ctx, 77*time.Second), nil)
		require.NoError(t, err)
		var inside string
		query := e.pick("SHOW idle_in_transaction_session_timeout", "SELECT CONCAT(@@wait_timeout, 's')")
		require.NoError(t, tx.QueryRow(query).Scan(&inside))
		require.Equal(t, "77s", inside)
		require.NoError(t, tx.Rollback())
		require.Equal(t, original, setting(), "after a rollback")
	})
}
