package home_test

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/wsfanout/internal/home"
	"github.com/nines-go/nines/wsfanout/internal/wire"
)

// An open proposal still names a replica that has left the proposer's view, so one frame can name
// and withdraw the same contact many times.
func TestAContactDoesNotFlipWithinAFrame(t *testing.T) {
	n, err := home.New(home.Config{ID: "B"})
	require.NoError(t, err)
	view := []string{"A", "B"}
	fates := map[string]home.Fate{"A": home.Alive, "B": home.Alive, "X": home.Unknown}
	n.SetView(time.Hour, home.View{Settled: true, Alive: view, Fate: func(id string) home.Fate { return fates[id] }})
	var frame []home.Message
	for part := range wire.Partitions {
		h := wire.Header{Part: part}
		if s := n.State(part); s.First == "A" {
			frame = append(frame, &wire.Prepare{Header: h, Term: home.Term{N: 1, Node: "A"}, Replica: "X"})
		} else {
			frame = append(frame, &wire.ViewUpdate{Header: h, Term: s.Term, View: view})
		}
	}
	n.Take()
	n.Receive(time.Hour, "A", frame)
	sent := 0
	for _, f := range n.Take().Frames {
		sent += len(f.Messages)
	}
	require.Less(t, sent, 4*len(frame))

	n.Receive(time.Hour, "A", []home.Message{&wire.ViewUpdate{View: view}})
	require.Equal(t, view, n.State(0).Members)
}

// When a network partition heals, a peer's messages can arrive before the membership lists it
// again. The hub holds its lock for the whole frame, so the work must not grow with the product of
// messages and open proposals. The lookups of fates measure that work.
func TestMessagesFromAContactDoNotRevisitEveryProposal(t *testing.T) {
	term := home.Term{N: 1, Node: "A"} // It is below the terms of B, whose proposals stay open.
	for name, message := range map[string]func(wire.Header) home.Message{
		"ACTIVE":  func(h wire.Header) home.Message { return &wire.Active{Header: h, Term: term} },
		"PREPARE": func(h wire.Header) home.Message { return &wire.Prepare{Header: h, Term: term, Replica: "D"} },
	} {
		t.Run(name, func(t *testing.T) {
			n, err := home.New(home.Config{ID: "B"})
			require.NoError(t, err)
			fates, lookups := map[string]home.Fate{"A": home.Failed, "B": home.Alive, "C": home.Alive, "D": home.Unknown}, 0
			n.SetView(time.Hour, home.View{Settled: true, Alive: []string{"B", "C"}, Fate: func(id string) home.Fate {
				lookups++
				return fates[id]
			}})
			var frame []home.Message
			for part := range wire.Partitions {
				frame = append(frame, message(wire.Header{Part: part}))
			}
			n.Take()
			lookups = 0
			n.Receive(time.Hour, "A", frame)
			require.Less(t, lookups, 20*len(frame))
			require.True(t, slices.ContainsFunc(n.Take().Frames, func(f home.Frame) bool { return f.To == "A" }))
		})
	}
}
