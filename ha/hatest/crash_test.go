package hatest_test

import (
	"context"
	"errors"
	"net/http"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/cluster"
	"github.com/nines-go/nines/ha"
	"github.com/nines-go/nines/ha/hatest"
)

// fragile is a part that fails as soon as its process has ended.
type fragile struct{ process context.Context }

func (f fragile) Run(ctx context.Context) error {
	select {
	case <-f.process.Done():
		return errors.New("the process has ended")
	case <-ctx.Done():
		return nil
	}
}

func TestPartThatFailsOfACrashStartsNoShutdown(t *testing.T) {
	t.Parallel()
	var shutdowns atomic.Int32
	c := hatest.Start(t, 2, func(process context.Context, app *ha.App) (http.Handler, error) {
		// With so many contexts to end, the part fails before the crash has reached all of them.
		for range 20_000 {
			_, cancel := context.WithCancel(process)
			t.Cleanup(cancel)
		}
		return nil, errors.Join(app.Add(fragile{process}), app.Add(orderly{&shutdowns}))
	}, nil)
	id := c.Nodes[1].App().Node().ID()

	c.Nodes[1].Crash()

	require.Zero(t, shutdowns.Load())
	require.NotEqual(t, cluster.FateLeft, c.Nodes[0].App().Node().Fate(id))
}
