package core_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/election/internal/core"
)

// Reading the lease succeeds while a takeover is blocked, and must not hide why it is blocked.
func TestBlockedTakeoverStaysAFault(t *testing.T) {
	m := core.NewLease(core.Config{TTL: 3 * time.Second, PollInterval: time.Second})
	row := core.Row{Term: 1, Holder: core.Revoked, Server: "db", Identity: "db"}
	m.Step(core.Now{}, core.PollResult{Row: row})
	m.Step(core.Now{}, core.AcquireResult{Outcome: core.Blocked, Err: "a privilege is missing"})
	m.Step(core.Now{}, core.PollResult{Row: row})
	require.Equal(t, "a privilege is missing", m.Fault())

	row.Term, row.Holder = 2, "b/1"
	m.Step(core.Now{}, core.PollResult{Row: row})
	require.Empty(t, m.Fault())
}

// After an outage, the row still names a holder whose lease may have ended long ago.
func TestHolderIsUnconfirmedUntilItRenewsAfterAnOutage(t *testing.T) {
	m := core.NewLease(core.Config{TTL: 3 * time.Second, PollInterval: time.Second})
	read := func(second time.Duration, beat int64) {
		now := core.Now{Mono: second * time.Second}
		row := core.Row{Term: 1, Holder: "b/1", Beat: beat, Server: "db", Identity: "db"}
		m.Step(now, core.PollResult{Row: row, At: now})
	}

	read(5, 1)
	require.False(t, m.HolderUnconfirmed(), "the first reading follows no outage")
	read(20, 2)
	require.True(t, m.HolderUnconfirmed(), "that renewal may precede the outage")
	read(21, 2)
	require.True(t, m.HolderUnconfirmed())
	read(22, 3)
	require.False(t, m.HolderUnconfirmed())
}

// Two live nodes can each report the other dead. The one that was deposed must not strike back.
func TestDeposedLeaderAcceptsASuccessorReportedDead(t *testing.T) {
	m := core.NewLease(core.Config{TTL: 3 * time.Second, RenewInterval: time.Second, PollInterval: time.Second})
	step := func(ev core.Event) []core.Action { return m.Step(core.Now{}, ev) }
	a, b := core.Member{ID: "a", Eligible: true}, core.Member{ID: "b", Eligible: true}
	gone := core.ViewUpdate{View: core.View{Me: "a", Members: []core.Member{a}, GoneHolder: "b"}}
	step(core.ViewUpdate{View: core.View{Me: "a", Members: []core.Member{a}}})
	step(core.AcquireResult{Outcome: core.Granted, Term: 1, Identity: "db"})
	step(core.RenewResult{Outcome: core.Lost, Term: 1})
	row := core.Row{Term: 2, Holder: "b/1", Server: "db", Identity: "db"}
	step(core.PollResult{Row: row})
	step(gone)
	require.Empty(t, step(core.PollResult{Row: row}))

	step(core.ViewUpdate{View: core.View{Me: "a", Members: []core.Member{a, b}}})
	step(gone)
	require.Equal(t, []core.Action{core.Revoke{Row: row}}, step(core.PollResult{Row: row}))
}
