package cli

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/cluster"
	"github.com/nines-go/nines/cluster/console"
)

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
		{"several nodes", func(_, worker *node) { worker.Name = "web" }},
		{"worker does not respond", func(_, worker *node) { worker.Ready = nil }},
		{"worker is waiting for retained", func(_, worker *node) { worker.Cards = copying }},
	} {
		nodes := []node{
			{ID: "new", Name: "web", State: "alive", Ready: new(true)},
			{ID: "other", Name: "worker", State: "alive", Ready: new(true), Worker: true},
		}
		c.change(&nodes[0], &nodes[1])
		id, err := goal{new(Program), 1, "web", "old"}.check(console.Status{Nodes: nodes})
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
