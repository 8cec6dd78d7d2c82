package console_test

import (
	"context"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/cluster"
	"github.com/nines-go/nines/cluster/clustertest"
	"github.com/nines-go/nines/cluster/config"
	"github.com/nines-go/nines/cluster/console"
	"github.com/nines-go/nines/internal/part/stretch"
	"github.com/nines-go/nines/internal/testrig/timing"
)

// operated is a node with the configuration of a console that has logs, settings and actions.
type operated struct {
	*cluster.Node
	store    *config.Store[settings]
	console  console.Config
	recycled atomic.Int32
	stop     func()
}

// startOperated starts a node on a simulated host. Its card "ha.App" imitates that of package ha.
func startOperated(t *testing.T, net *clustertest.Network, host string, prepare ...func(*cluster.Node)) *operated {
	logs := console.NewLogs(nil, nil)
	cfg := net.Config(host)
	cfg.Logger = slog.New(logs)
	o := &operated{
		Node:  must(cluster.New(cfg)),
		store: must(config.Open(t.Context(), config.Config[settings]{Logger: quiet})),
	}
	require.NoError(t, o.store.Attach(o.Node))
	for _, fn := range prepare {
		fn(o.Node)
	}

	recycle := func(context.Context, string) error { o.recycled.Add(1); return nil }
	drain := func(ctx context.Context, _ string) error { return o.Drain(ctx) }
	o.console = console.Config{
		Parts: []any{o.Node, o.store}, Logs: logs, Logger: cfg.Logger, AllowActions: true, EditSettings: true,
		Cards: []console.Card{
			{Name: "database", Actions: []console.Action{{Name: "recycle connections", Every: true, Run: recycle}}},
			{Name: "ha.App", Actions: []console.Action{{Name: "drain", Run: drain}}},
		},
	}

	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() { _ = o.Run(ctx) })
	wg.Go(func() { _ = o.store.Run(ctx) })
	o.stop = sync.OnceFunc(func() { cancel(); wg.Wait() })
	t.Cleanup(o.stop)
	require.NoError(t, o.WaitReady(timing.Context(t)))
	return o
}

// An operator uses the page of node1 while node2 freezes, returns, crashes and restarts.
func TestIncidentInBrowser(t *testing.T) {
	t.Parallel()
	browse := browser(t)
	net := clustertest.New(1)
	stretched := func(n *cluster.Node) { stretch.Timeouts(n) }

	// The console of node1 keeps its timeouts. No step needs a response of node2 within them.
	here := startOperated(t, net, "node1", stretched)
	mux := http.NewServeMux()
	mux.Handle("/", mount(must(newConsole(here.console))))

	// The script names each event, and this goroutine makes it happen.
	events := make(chan string)
	happened := make(chan struct{})
	mux.HandleFunc("POST /events/{name}", func(_ http.ResponseWriter, r *http.Request) {
		select {
		case events <- r.PathValue("name"):
			select {
			case <-happened:
			case <-r.Context().Done():
			}
		case <-r.Context().Done():
		}
	})
	site := httptest.NewServer(mux)
	defer site.Close()
	defer site.CloseClientConnections()

	var peer *operated
	startPeer := func() {
		peer = startOperated(t, net, "node2", stretched)
		serve(t, peer.console)
		timing.Eventually(t, func() bool { return here.Fate(peer.ID()) == cluster.FateAlive })
	}
	startPeer()
	require.NoError(t, peer.store.Save(timing.Context(t), func(s *settings) error { s.Service.Workers = 2; return nil }, nil))

	steps := map[string]func(){
		"freeze":  func() { net.Pause("node2") },
		"restart": startPeer,
		"kill": func() {
			net.Kill("node2")
			peer.stop()
		},
		"resume": func() {
			net.Resume("node2")

			// Actions keep their order, so the stale ones have been handled when a new one succeeds.
			patient := &member{page: serve(t, here.console)}
			timing.Eventually(t, func() bool { return resultsOf(t, patient, "action", recycle)[peer.ID()] == "" })
			require.EqualValues(t, 1, peer.recycled.Load())
			require.False(t, peer.Self().Draining)
			require.Equal(t, slog.LevelInfo, peer.console.Logs.Level())
		},
	}

	var script sync.WaitGroup
	t.Cleanup(script.Wait)
	script.Go(func() {
		defer close(events)
		browse("incident.mjs", "URL="+site.URL)
	})
	for name := range events {
		steps[name]()
		happened <- struct{}{}
	}
}
