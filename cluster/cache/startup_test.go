package cache_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/cluster"
	"github.com/nines-go/nines/cluster/cache"
	"github.com/nines-go/nines/cluster/clustertest"
)

func TestInvalidateAtStartup(t *testing.T) {
	inOwnPair(t, nil, func(t *testing.T, net *clustertest.Network, a, _ *ownCache) {
		node, err := cluster.New(net.Config("c"))
		require.NoError(t, err)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		open := func(name string, deferred bool) *cache.Invalidator {
			inv, err := cache.NewInvalidator(cache.InvalidatorConfig{Node: node, Name: name, Flush: func() {}, DeferAtStartup: deferred})
			require.NoError(t, err)
			return inv
		}
		numbers, err := cache.New(cache.Config[int]{Node: node, Name: "numbers", Load: newTruth().load, DeferAtStartup: true})
		require.NoError(t, err)
		running := open("running", true)
		a.fill("k")
		require.NoError(t, numbers.Invalidate(ctx, "k"))
		require.Empty(t, a.keys(), "the call has delivered it")
		require.NoError(t, running.Invalidate(ctx, "k"))
		require.NoError(t, ctx.Err())

		go running.Run(ctx)
		require.ErrorIs(t, open("default", false).Invalidate(ctx, "k"), context.DeadlineExceeded)
		require.ErrorIs(t, running.Invalidate(ctx, "k"), context.DeadlineExceeded)

		go node.Run(t.Context())
		time.Sleep(5 * time.Second)
		require.EqualValues(t, 1, a.Stats().Received)
		require.NoError(t, node.Shutdown(t.Context()))
		require.ErrorIs(t, numbers.Invalidate(t.Context(), "k"), cluster.ErrClosed)
	})
}
