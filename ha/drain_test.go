package ha_test

import (
	"context"
	"errors"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/cluster/console"
	"github.com/nines-go/nines/ha"
	"github.com/nines-go/nines/ha/hatest"
	"github.com/nines-go/nines/internal/testrig/timing"
)

// drainAtOnce starts a cluster, and drains some of its nodes at the same moment. It returns how many
// of them are draining, after it has compared that with their responses.
func drainAtOnce(t *testing.T, size, asked int) (drained int) {
	c := hatest.Start(t, size, func(_ context.Context, app *ha.App) (http.Handler, error) {
		return app.Console(console.Config{Authorize: console.RequireToken("secret"), AllowActions: true}), nil
	}, nil)

	ctx := timing.Context(t)
	refusals := make([]string, asked)
	var wg sync.WaitGroup
	for i, n := range c.Nodes[:asked] {
		wg.Go(func() {
			client := console.Client{URL: n.URL, Token: "secret"}
			results, err := client.Act(ctx, console.ActionRequest{Card: "ha.App", Action: "drain"})
			assert.NoError(t, err)
			refusals[i] = results[n.App().Node().ID()]
		})
	}
	wg.Wait()

	for i, n := range c.Nodes[:asked] {
		if n.App().Node().Self().Draining {
			require.Empty(t, refusals[i])
			drained++
		} else {
			require.Contains(t, refusals[i], "no other node is in service")
		}
	}
	return drained
}

func TestDrainsAtOnceLeaveANodeInService(t *testing.T) {
	t.Parallel()
	require.Less(t, drainAtOnce(t, 2, 2), 2)
}

func TestDrainsAtOnceSucceedIfANodeRemains(t *testing.T) {
	t.Parallel()
	require.Equal(t, 2, drainAtOnce(t, 3, 2))
}

func TestDrainNeedsAPeerThatIsReady(t *testing.T) {
	t.Parallel()
	var inMaintenance atomic.Value // the ID of a node
	c := hatest.Start(t, 2, func(_ context.Context, app *ha.App) (http.Handler, error) {
		check := func(context.Context) error {
			if inMaintenance.Load() == app.Node().ID() {
				return errors.New("in maintenance")
			}
			return nil
		}
		cards := []console.Card{{Name: "switch", Check: check, Readiness: console.Required}}
		return app.Console(console.Config{Authorize: console.RequireToken("secret"), AllowActions: true, Cards: cards}), nil
	}, nil)
	first := c.Nodes[0].App().Node()
	drainFirst := func() (refusal string) {
		client := console.Client{URL: c.Nodes[0].URL, Token: "secret"}
		results, err := client.Act(timing.Context(t), console.ActionRequest{Card: "ha.App", Action: "drain"})
		require.NoError(t, err)
		return results[first.ID()]
	}

	inMaintenance.Store(c.Nodes[1].App().Node().ID())
	require.Contains(t, drainFirst(), "no other node is in service")
	require.False(t, first.Self().Draining)

	// The node that is drained need not be ready itself.
	inMaintenance.Store(first.ID())
	require.Empty(t, drainFirst())
	require.True(t, first.Self().Draining)
}
