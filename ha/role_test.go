package ha_test

import (
	"context"
	"errors"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/cluster"
	"github.com/nines-go/nines/ha"
	"github.com/nines-go/nines/internal/bubble"
)

// A dependency is a part that only web nodes have.
type dependency struct{ down atomic.Bool }

func (*dependency) Role() string { return "directory" }
func (*dependency) Close()       {}

func (d *dependency) Check(context.Context) error {
	if d.down.Load() {
		return errors.New("it is down")
	}
	return nil
}

// runWithoutServer runs app until the test ends, and returns its probes.
func runWithoutServer(t *testing.T, app *ha.App) http.Handler {
	probes, result := app.Health(), make(chan error, 1)
	go func() { result <- app.Run(t.Context(), noDelay) }()
	t.Cleanup(func() { require.NoError(t, <-result) })
	return probes
}

func TestSharedFaultLeavesWebNodesReadyBesideAWorker(t *testing.T) {
	for name, ownServers := range map[string]bool{"servers of the App": false, "servers of the program": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			bubble.Test(t, func(t *testing.T) {
				t.Cleanup(func() { time.Sleep(time.Minute) }) // A probe of memberlist outlives its node.
				pool := sqlitePool(t)
				worker := open(t, pool, &ha.Options{Cluster: func(c *cluster.Config) { c.WorkerOnly = ownServers }})
				nodes := []http.Handler{runWithoutServer(t, worker)}
				var first, second dependency
				for _, d := range []*dependency{&first, &second} {
					app := open(t, pool, nil)
					require.NoError(t, app.Add(d))
					if ownServers {
						nodes = append(nodes, runWithoutServer(t, app))
					} else {
						nodes = append(nodes, run(t, app, nil, noDelay))
					}
				}
				settle := func() (ready [3]bool) {
					for range 8 {
						time.Sleep(time.Second)
						for i, n := range nodes {
							ready[i] = get(n, "/readyz", "").Code == http.StatusOK
						}
					}
					return ready
				}
				require.Equal(t, [3]bool{true, true, true}, settle())
				first.down.Store(true)
				require.Equal(t, [3]bool{true, false, true}, settle())
				second.down.Store(true)
				require.Equal(t, [3]bool{true, true, true}, settle())
			})
		})
	}
}
