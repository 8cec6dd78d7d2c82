package cli

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/cluster"
	"github.com/nines-go/nines/cluster/console"
)

var (
	unprepared = []console.CardStatus{{Name: "leader", Error: `election "app": cannot prepare to lead: no column`}}
	vacant     = []console.CardStatus{{Name: "leader", Error: `election "app": nobody leads: no candidate`}}
)

func TestStable(t *testing.T) {
	// Each character is a second. A digit is the ID of a ready process, which is then unready (-),
	// unprepared (u) or without a leader (v). The goal must be reached in the last second only.
	for _, seconds := range []string{"1111", "1112223333", "11-1111", "1u11u11u111", "1vvvv111"} {
		g := goal{program: new(Program), webNodes: 1, node: "web", leader: true, stable: 3 * time.Second}
		web := console.NodeStatus{Name: "web", State: "alive"}

		for i, state := range seconds {
			web.Ready = new(state != '-')
			web.Cards = map[rune][]console.CardStatus{'u': unprepared, 'v': vacant}[state]
			if *web.Ready && web.Cards == nil {
				web.ID = string(state)
			}

			_, err := g.check(console.Status{Nodes: []console.NodeStatus{web}}, time.Unix(int64(i), 0))
			require.Equal(t, i == len(seconds)-1, err == nil, "second %d of %s: %v", i, seconds, err)
		}
	}
}

func TestPreparingLeader(t *testing.T) {
	card := func(name, stats string) console.CardStatus {
		return console.CardStatus{Name: name, Stats: []byte(stats)}
	}
	preparing := card("leader", `{"name":"app","fenced":true,"preparing":true}`)
	cards := map[rune][]console.CardStatus{
		'p': {preparing},
		'l': {card("leader", `{"name":"app","fenced":true,"preparing":false}`)},
		'o': {card("leader", `{"name":"app","fenced":true}`)},
		'f': {card("leader", `{"name":"app","fenced":false,"preparing":false}`)},
		'2': {preparing, card("leader 2", `{"name":"other","fenced":true,"preparing":false}`)},
		'c': {card("kitchen", `{"preparing":true}`)},
	}

	// Each character is a second, in which the node prepares (p), leads (l), leads with an older
	// release (o), follows (f), prepares in one of two elections (2), or has a card of its own (c).
	// The goal must be reached in the last second only.
	for _, seconds := range []string{"ppll", "ppppppl", "ppppfpfpl", "ppppfff", "oooo", "22222l", "cccc"} {
		g := goal{program: new(Program), webNodes: 1, leader: true, stable: 3 * time.Second}

		for i, state := range seconds {
			web := console.NodeStatus{ID: "1", Name: "web", State: "alive", Ready: new(true), Cards: cards[state]}
			_, err := g.check(console.Status{Nodes: []console.NodeStatus{web}}, time.Unix(int64(i), 0))
			require.Equal(t, i == len(seconds)-1, err == nil, "second %d of %s: %v", i, seconds, err)
		}
	}
}

func TestGoal(t *testing.T) {
	type node = console.NodeStatus
	copying := []console.CardStatus{{Name: "sockets", Stats: []byte(`{"settled":false,"homes":512}`)}}
	brokered := []console.CardStatus{{Name: "sockets", Stats: []byte(`{"settled":false}`)}}
	for _, c := range []struct {
		obstacle string
		change   func(web, worker *node)
	}{
		{"", func(web, _ *node) { web.Level, web.Version = "amber", "2" }},
		{"", func(_, worker *node) { worker.Ready = new(false) }},
		{"", func(_, worker *node) { worker.ID, worker.State, worker.Ready = "old", "dead", nil }},
		{"", func(_, worker *node) { worker.Ready, worker.Error = nil, cluster.ErrNoHandler.Error() }},
		{"", func(web, _ *node) { web.Cards = brokered }},
		{"0 of 1 web nodes", func(web, _ *node) { web.Ready = new(false) }},
		{"0 of 1 web nodes", func(web, _ *node) { web.Draining = true }},
		{"web is still the old process", func(web, _ *node) { web.ID = "old" }},
		{`no node "web"`, func(web, worker *node) { web.Ready, worker.Worker = new(false), false }},
		{"", func(web, _ *node) { web.Cards = unprepared }},
		{"", func(web, _ *node) { web.Cards = vacant }},
		{"several nodes", func(_, worker *node) { worker.Name = "web" }},
		{"worker does not respond", func(_, worker *node) { worker.Ready = nil }},
		{"worker is waiting for retained", func(_, worker *node) { worker.Cards = copying }},
	} {
		nodes := []node{
			{ID: "new", Name: "web", State: "alive", Ready: new(true)},
			{ID: "other", Name: "worker", State: "alive", Ready: new(true), Worker: true},
		}
		c.change(&nodes[0], &nodes[1])
		g := goal{program: new(Program), webNodes: 1, node: "web", replaced: "old"}
		id, err := g.check(console.Status{Nodes: nodes}, time.Now())
		if c.obstacle == "" {
			require.NoError(t, err)
			require.Equal(t, "new", id)
		} else {
			require.ErrorContains(t, err, c.obstacle)
		}
	}
}

func TestEachLabelFindsItsNode(t *testing.T) {
	p, doc := new(Program), console.Status{Nodes: []console.NodeStatus{
		{ID: "00001", Name: "a", State: "alive"}, {ID: "00002", Name: "a", State: "left"},
		{ID: "00003", Name: "b", State: "alive"}, {ID: "00004", Name: "b", State: "alive", Addr: "[::1]:1"},
		{ID: "00005", Name: "b", State: "alive", Addr: "x:2"}, {ID: "00006", Name: "b", State: "alive", Addr: "y:2"},
	}}
	for i, want := range []string{"a", "a#0002", "b#0003", "b:1", "b#0005", "b#0006"} {
		require.Equal(t, want, p.label(doc, doc.Nodes[i]))
		id, err := p.findNode(doc, want)
		require.NoError(t, err)
		require.Equal(t, doc.Nodes[i].ID, id)
	}
}
