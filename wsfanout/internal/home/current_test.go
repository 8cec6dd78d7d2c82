package home_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/wsfanout/internal/home"
	"github.com/nines-go/nines/wsfanout/internal/wire"
)

// A member that joins without taking a role causes no new subscription of an edge (R32).
func TestAnswerNamesNoEpochAfterAnOlderHubHasJoined(t *testing.T) {
	format := func(id string) wire.Version {
		if id == "X" {
			return wire.V3
		}
		return wire.Newest
	}
	s := startStage(t, home.Config{Format: format}, "A", "B")
	s.play("attach c B", "run", "publish A m1", "run")
	current := func(client home.ClientID) home.Term {
		s.nodes["B"].Attach(0, client, "t", home.Cursor{})
		events := s.nodes["B"].Take().Events
		require.Len(t, events, 1)
		return events[0].(*home.Answer).Current
	}
	require.NotZero(t, current(100))
	s.play("view B: A B X")
	require.Zero(t, current(101), "X could not read a span")
	s.play("view B: A B X=dead")
	require.NotZero(t, current(102))
}
