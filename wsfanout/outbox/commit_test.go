package outbox

import (
	"database/sql"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/internal/lab"
)

// Without the transaction's context, the outbox can only guess when to poll for a commit.
func TestPrivateFieldOfTxIsReadable(t *testing.T) {
	db, err := sql.Open(lab.SQLite(t))
	require.NoError(t, err)
	defer db.Close()
	for _, end := range []func(*sql.Tx) error{(*sql.Tx).Commit, (*sql.Tx).Rollback} {
		tx, err := db.Begin()
		require.NoError(t, err)
		open := lifetimeOf(tx)
		require.NotNil(t, open, "adapt lifetimeOf to this Go release")
		require.NoError(t, open.Err())
		require.NoError(t, end(tx))
		require.Error(t, open.Err(), "the context must end with the transaction")
	}
}
