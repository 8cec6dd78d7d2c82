package membership

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestRefusalsDuringAnOutageStartNoDeathCheck(t *testing.T) {
	now := time.Now()
	table := New(&Info{ID: "a"}, Config{Timeouts: Timeouts{Fail: time.Second, Link: time.Second}}, now)
	for _, id := range []string{"database", "tcp"} {
		table.LinkUp(id, now)
		table.SetInfo(&Info{ID: id}, now)
		table.SetDatabase(id, id == "database")
		table.Refresh(now)
		table.LinkDown(id, now)
	}
	table.Excuse(true)
	require.True(t, table.BeginDeathCheck("tcp", now))
	require.False(t, table.BeginDeathCheck("database", now))
	table.Excuse(false)
	require.True(t, table.BeginDeathCheck("database", now))
}
