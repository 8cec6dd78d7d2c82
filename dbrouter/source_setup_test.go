package dbrouter

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestSQLiteSourceSyncsCommits(t *testing.T) {
	const others = "&_txlock=immediate&_busy_timeout=5000&_journal_mode=WAL"
	require.Equal(t, "app.db?_synchronous=full"+others, sqliteSource("sqlite3", "app.db"))
	require.Equal(t, "app.db?_sync=NORMAL"+others, sqliteSource("sqlite3", "app.db?_sync=NORMAL"))
}
