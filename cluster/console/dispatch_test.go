package console_test

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/cluster"
	"github.com/nines-go/nines/cluster/clustertest"
	"github.com/nines-go/nines/cluster/console"
)

// silence is how long a console waits for a node that does not respond.
const silence = 5 * time.Second

// An actor is a member whose action "recycle connections" counts its starts, and takes as long as
// its argument says. The action "once" does the same on one node.
type actor struct {
	*member
	starts atomic.Int32
	logs   *console.Logs
}

// actors starts a pair of actors on the hosts n0 and n1.
func actors(t *testing.T, net *clustertest.Network) (here, peer *actor) {
	both := []*actor{{}, {}}
	members := pair(t, net, func(i int, p *console.Config) {
		work := func(_ context.Context, arg string) error {
			both[i].starts.Add(1)
			d, _ := time.ParseDuration(arg) // no argument means no time
			time.Sleep(d)
			return nil
		}
		p.Cards[0].Actions = []console.Action{{Name: "recycle connections", Every: true, Run: work}, {Name: "once", Run: work}}
		both[i].logs = p.Logs
	})

	for i, m := range members {
		both[i].member = m
	}
	return both[0], both[1]
}

// once returns the request of an action that takes the time d on one node.
func once(id string, d time.Duration) string {
	return fmt.Sprintf(`{"card": "database", "action": "once", "node": %q, "arg": %q}`, id, d)
}

func TestFrozenNodeIsNamedAndDoesNotActLater(t *testing.T) {
	for name, c := range map[string]struct{ route, body string }{
		"action on every node": {"action", recycle},
		"action on that node":  {"action", once("PEER", 0)},
		"level of every node":  {"level", `{"level": "ERROR"}`},
		"level of that node":   {"level", `{"level": "ERROR", "node": "PEER"}`},
	} {
		t.Run(name, func(t *testing.T) {
			simulated(t, func(t *testing.T, net *clustertest.Network) {
				here, peer := actors(t, net)
				body := strings.ReplaceAll(c.body, "PEER", peer.ID())
				hasActed := func(a *actor) bool { return a.starts.Load() > 0 || a.logs.Level() == slog.LevelError }

				net.Pause("n1")
				time.AfterFunc(time.Minute, func() { net.Resume("n1") })
				var actedAtOnce atomic.Bool
				time.AfterFunc(time.Millisecond, func() { actedAtOnce.Store(hasActed(here)) })
				began := time.Now()
				results := resultsOf(t, here.member, c.route, body)

				require.LessOrEqual(t, time.Since(began), silence)
				require.Equal(t, "not reached: it does not respond", results[peer.ID()])
				require.Empty(t, results[here.ID()])
				require.Equal(t, body == c.body, actedAtOnce.Load(), "this node does not wait for its peers")

				// Once the node is known to be down, nothing waits for it.
				time.Sleep(30 * time.Second)
				began = time.Now()
				require.Contains(t, resultsOf(t, here.member, c.route, body)[peer.ID()], "not reached: failed since")
				require.Zero(t, time.Since(began))

				time.Sleep(2 * time.Minute)
				require.False(t, hasActed(peer))
				require.Empty(t, resultsOf(t, here.member, c.route, body)[peer.ID()])
				require.True(t, hasActed(peer))
			})
		})
	}
}

// The offer, the claim, its response and the result each take 100 ms, and so does the action.
func TestResultIsTrueWheneverTheNodeFreezes(t *testing.T) {
	for _, c := range []struct {
		after  time.Duration
		result string
		starts int
	}{
		{50 * time.Millisecond, "^not reached: ", 0},
		{250 * time.Millisecond, "^outcome unknown: ", 0}, // It has claimed the action, but too long ago.
		{350 * time.Millisecond, "^outcome unknown: ", 1},
		{550 * time.Millisecond, "^$", 1},
	} {
		t.Run(c.after.String(), func(t *testing.T) {
			simulated(t, func(t *testing.T, net *clustertest.Network) {
				here, peer := actors(t, net)
				net.Delay(100*time.Millisecond, 100*time.Millisecond)
				time.AfterFunc(c.after, func() { net.Pause("n1") })
				time.AfterFunc(time.Minute, func() { net.Resume("n1") })

				began := time.Now()
				require.Regexp(t, c.result, resultsOf(t, here.member, "action", once(peer.ID(), 100*time.Millisecond))[peer.ID()])
				require.Less(t, time.Since(began), silence+2*time.Second)

				time.Sleep(2 * time.Minute)
				require.EqualValues(t, c.starts, peer.starts.Load())
			})
		})
	}
}

func TestShortStallDoesNotFailAnAction(t *testing.T) {
	simulated(t, func(t *testing.T, net *clustertest.Network) {
		here, peer := actors(t, net)
		net.Pause("n1")
		time.AfterFunc(silence-2*time.Second, func() { net.Resume("n1") })

		require.Equal(t, map[string]string{here.ID(): "", peer.ID(): ""}, resultsOf(t, here.member, "action", recycle))
		require.EqualValues(t, 1, peer.starts.Load())
	})
}

func TestSlowActionFinishesAndOthersWaitForIt(t *testing.T) {
	simulated(t, func(t *testing.T, net *clustertest.Network) {
		here, peer := actors(t, net)
		done := map[string]string{peer.ID(): ""}
		var slow map[string]string
		var wg sync.WaitGroup
		wg.Go(func() { slow = resultsOf(t, here.member, "action", once(peer.ID(), 10*time.Minute)) })
		time.Sleep(time.Second)

		began := time.Now()
		require.Equal(t, done, resultsOf(t, here.member, "level", `{"level": "WARN", "node": "`+peer.ID()+`"}`))
		require.Less(t, time.Since(began), time.Second, "the log level has a queue of its own")

		// An action whose caller gives up while it waits is dropped.
		impatient, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		client := console.Client{URL: here.page.URL + "/ha"}
		results := must(client.Act(impatient, console.ActionRequest{Card: "database", Action: "once", Node: peer.ID()}))
		require.Contains(t, results[peer.ID()], "not reached")

		require.Equal(t, done, resultsOf(t, here.member, "action", once(peer.ID(), 0)))
		wg.Wait()
		require.Equal(t, done, slow)
		require.EqualValues(t, 2, peer.starts.Load())
	})
}

func TestActionThroughTheOlderOfTwoHandlers(t *testing.T) {
	simulated(t, func(t *testing.T, net *clustertest.Network) {
		here, peer := actors(t, net)
		must(newConsole(console.Config{Node: here.Node}))
		require.Equal(t, map[string]string{peer.ID(): ""}, resultsOf(t, here.member, "action", once(peer.ID(), 0)))
	})
}

func TestActionOnANodeThatCannotRunIt(t *testing.T) {
	inPair(t, func(t *testing.T, a, b *cluster.Node) {
		cards := []console.Card{{Name: "database", Actions: []console.Action{
			{Name: "once", Run: func(context.Context, string) error { return nil }},
		}}}
		cfg := console.Config{Node: a, Cards: cards, AllowActions: true}
		require.Contains(t, call(t, cfg, "action", once(b.ID(), 0)), "not reached: it has no console")
		require.Contains(t, call(t, cfg, "action", once("nobody", 0)), "not reached: no member has this ID")
	})
}

func TestNodeThatHasNotJoinedActsAlone(t *testing.T) {
	simulated(t, func(t *testing.T, net *clustertest.Network) {
		logs := console.NewLogs(nil, nil)
		cfg := console.Config{Node: must(cluster.New(net.Config("a"))), Logs: logs, AllowActions: true}
		here := &member{page: serveInMemory(t, cfg)}

		want := map[string]string{cfg.Node.ID(): "", "other nodes": "not reached: this node has not joined the cluster"}
		require.Equal(t, want, resultsOf(t, here, "level", `{"level": "ERROR"}`))
		require.Equal(t, slog.LevelError, logs.Level())
	})
}

// Node b imitates a console of release 0.2.0, which knows no offers.
func TestActionsBesideRelease020(t *testing.T) {
	simulated(t, func(t *testing.T, net *clustertest.Network) {
		a, b := start(t, net, "a"), start(t, net, "b")
		var startsOnA, startsOnB atomic.Int32
		cluster.HandleJSON(b, "nines.console.action", func(_ context.Context, _ string, r console.ActionRequest) (any, error) {
			startsOnB.Add(1)
			time.Sleep(must(time.ParseDuration(r.Arg)))
			return nil, nil
		})
		logs := console.NewLogs(nil, nil)
		here := &member{page: serveInMemory(t, console.Config{Node: a, AllowActions: true, Logs: logs, Cards: []console.Card{{
			Name:    "database",
			Actions: []console.Action{{Name: "once", Run: func(context.Context, string) error { startsOnA.Add(1); return nil }}},
		}}})}
		time.Sleep(3 * time.Second)

		must(b.Request(t.Context(), a.ID(), "nines.console.action", []byte(once(a.ID(), 0))))
		require.EqualValues(t, 1, startsOnA.Load())
		must(cluster.RequestJSON[struct{}](t.Context(), b, a.ID(), "nines.console.level", json.RawMessage(`{"level": "WARN"}`)))
		require.Equal(t, slog.LevelWarn, logs.Level())

		require.Equal(t, map[string]string{b.ID(): ""}, resultsOf(t, here, "action", once(b.ID(), time.Minute)))

		net.Pause("b")
		require.Contains(t, resultsOf(t, here, "action", once(b.ID(), 0))[b.ID()], "not reached")
		net.Resume("b")
		time.Sleep(time.Minute)
		require.EqualValues(t, 1, startsOnB.Load())

		time.AfterFunc(time.Second, func() { net.Pause("b") })
		require.Contains(t, resultsOf(t, here, "action", once(b.ID(), 2*time.Second))[b.ID()], "outcome unknown")
		net.Resume("b")
	})
}
