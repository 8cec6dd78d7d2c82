package core_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/election/internal/core"
)

// Reading the lease succeeds while a takeover is blocked, and must not hide why it is blocked.
func TestBlockedTakeoverStaysAFault(t *testing.T) {
	m := core.NewLease(core.Config{TTL: 3 * time.Second, Look: time.Second})
	row := core.Row{Term: 1, Holder: core.Revoked, Server: "db", Identity: "db"}
	m.Step(core.Now{}, core.Looked{Row: row})
	m.Step(core.Now{}, core.Acquired{Outcome: core.Blocked, Err: "a privilege is missing"})
	m.Step(core.Now{}, core.Looked{Row: row})
	require.Equal(t, "a privilege is missing", m.Fault())

	row.Term, row.Holder = 2, "b/1"
	m.Step(core.Now{}, core.Looked{Row: row})
	require.Empty(t, m.Fault())
}
