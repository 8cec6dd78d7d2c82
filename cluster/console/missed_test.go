package console_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/cluster"
	"github.com/nines-go/nines/cluster/clustertest"
	"github.com/nines-go/nines/cluster/console"
	"github.com/nines-go/nines/internal/part/health"
)

func resultsOf(t *testing.T, m *member, route, body string) map[string]string {
	_, text := postTo(t, m.page, route, body)
	var response struct{ Results map[string]string }
	require.NoError(t, json.Unmarshal(text, &response), "%s", text)
	return response.Results
}

const recycle = `{"card": "database", "action": "recycle connections"}`

func TestRequestsToEveryNodeNameThoseMissed(t *testing.T) {
	for name, lose := range map[string]func(*clustertest.Network){
		"killed":  func(net *clustertest.Network) { net.Kill("n1") },
		"cut off": func(net *clustertest.Network) { net.CutPair("n0", "n1") },
	} {
		t.Run(name, func(t *testing.T) {
			simulated(t, func(t *testing.T, net *clustertest.Network) {
				both := pair(t, net, nil)
				here, lost := both[0], both[1]
				require.Equal(t, map[string]string{here.ID(): "", lost.ID(): ""}, resultsOf(t, here, "action", recycle))

				lose(net)
				time.Sleep(30 * time.Second)
				for route, body := range map[string]string{"action": recycle, "level": `{"level": "WARN"}`} {
					results := resultsOf(t, here, route, body)
					require.Len(t, results, 2, route)
					require.Empty(t, results[here.ID()], route)
					require.Regexp(t, `^not reached: (dead|failed) since `, results[lost.ID()], route)
				}
				require.Contains(t, bundle(t, here, `{}`)["missing.txt"], "n1 "+lost.ID()+": not reached")

				// A request to one node misses no other.
				only := `"node": "` + here.ID() + `"}`
				require.Len(t, resultsOf(t, here, "level", `{"level": "WARN", `+only), 1)
				require.NotContains(t, bundle(t, here, `{`+only), "missing.txt")

				require.NoError(t, here.Forget(t.Context(), lost.ID()))
				require.Equal(t, map[string]string{here.ID(): ""}, resultsOf(t, here, "action", recycle))
				require.NotContains(t, bundle(t, here, `{}`), "missing.txt")
			})
		})
	}
}

func TestAnotherNodesErrorIsShownAsItIs(t *testing.T) {
	simulated(t, func(t *testing.T, net *clustertest.Network) {
		both := pair(t, net, func(_ int, p *console.Config) {
			p.Cards[0].Actions[0].Run = func(context.Context, string) error { return errors.New("line 3 is wrong") }
		})
		want := map[string]string{both[0].ID(): "line 3 is wrong", both[1].ID(): "line 3 is wrong"}
		require.Equal(t, want, resultsOf(t, both[0], "action", recycle))
	})
}

func TestAStartingNodeIsUnreadyButNotRed(t *testing.T) {
	simulated(t, func(t *testing.T, net *clustertest.Network) {
		node := must(cluster.New(net.Config("a")))
		check := func(context.Context) error { return health.Starting(errors.New("not probed yet"), "wait") }
		var doc console.Status
		text := call(t, console.Config{Node: node, Cards: []console.Card{{Name: "files", Check: check}}}, "status.json", "")
		require.NoError(t, json.Unmarshal([]byte(text), &doc))

		require.Equal(t, cluster.CodeStarting, doc.Nodes[0].Reasons[0].Code)
		require.Equal(t, "amber", doc.Nodes[0].Level, text)
		require.Equal(t, "amber", doc.Verdict.Level, text)
		require.False(t, *doc.Nodes[0].Ready)
	})
}

func TestSavedSettingsNameTheNodesThatWereMissed(t *testing.T) {
	simulated(t, func(t *testing.T, net *clustertest.Network) {
		here, lost := startOperated(t, net, "a"), startOperated(t, net, "b")
		page := serveInMemory(t, here.console)
		serveInMemory(t, lost.console)
		time.Sleep(3 * time.Second)

		net.Pause("b")
		for _, save := range []bool{false, true} {
			_, text := postTo(t, page, "settingschange", fmt.Sprintf(`{"version": "0 -", "values": {"Service.Workers": "9"}, "save": %t}`, save))
			var response struct {
				Saved   bool
				Warning string
				Missed  map[string]string
			}
			require.NoError(t, json.Unmarshal(text, &response), "%s", text)
			require.Equal(t, save, response.Saved)
			require.Regexp(t, `^b: not reached: failed since .* takes the change when it returns\.$`, response.Warning)
			require.Len(t, response.Missed, 1)
			require.Contains(t, response.Missed[lost.ID()], "not reached")
		}

		net.Resume("b")
		time.Sleep(time.Minute)
		require.Equal(t, 9, lost.store.Get().Service.Workers)
	})
}

func TestDrainedNodeSaysHowItReturns(t *testing.T) {
	simulated(t, func(t *testing.T, net *clustertest.Network) {
		both := pair(t, net, nil)
		require.NoError(t, both[1].Drain(t.Context()))

		for _, m := range both {
			doc := must((&console.Client{URL: m.page.URL + "/ha"}).Status(t.Context()))
			require.Equal(t, cluster.CodeDraining, doc.Nodes[1].Reasons[0].Code)
			require.Equal(t, "restart its process to return it to service", doc.Nodes[1].Reasons[0].Remedy)
		}
	})
}

func TestRestartedNodeLeavesItsNameButNoLink(t *testing.T) {
	simulated(t, func(t *testing.T, net *clustertest.Network) {
		here, old := startOperated(t, net, "a"), startOperated(t, net, "b")
		pages := []*httptest.Server{serveInMemory(t, here.console)}
		var doc struct {
			Nodes  []console.NodeStatus
			Former map[string]string
		}
		read := func(page *httptest.Server) {
			doc.Nodes, doc.Former = nil, nil
			_, text := get(t, page.URL+"/ha/status.json")
			require.NoError(t, json.Unmarshal([]byte(text), &doc))
		}
		time.Sleep(3 * time.Second)

		net.Kill("b")
		old.stop()
		time.Sleep(30 * time.Second)
		read(pages[0])
		require.Len(t, doc.Nodes[0].Links, 1)
		require.False(t, doc.Nodes[0].Links[0].Up, "the link to a node that is missing is shown")

		successor := startOperated(t, net, "b")
		pages = append(pages, serveInMemory(t, successor.console))
		time.Sleep(30 * time.Second)
		for _, page := range pages {
			read(page)
			require.Equal(t, map[string]string{old.ID(): "b"}, doc.Former)
			require.Len(t, doc.Nodes[0].Links, 1)
			require.Equal(t, successor.ID(), doc.Nodes[0].Links[0].Peer)
		}
	})
}
