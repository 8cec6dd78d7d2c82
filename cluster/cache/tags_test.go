package cache_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/cluster/cache"
	"github.com/nines-go/nines/cluster/clustertest"
)

// loadTagged is like load, and gives the entry tags.
func (c *ownCache) loadTagged(key string, during func(), tags ...string) {
	keep := c.BeginTaggedLoad(key)
	during()
	keep(func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.entries[key] = true
	}, tags...)
}

func TestInvalidateTags(t *testing.T) {
	inOwnPair(t, nil, func(t *testing.T, _ *clustertest.Network, a, b *ownCache) {
		for _, c := range []*ownCache{a, b} {
			c.loadTagged("1", func() {}, "ann")
			c.loadTagged("2", func() {}, "bob", "ann")
			c.loadTagged("3", func() {}, "bob")
			c.fill("ann")
		}
		require.NoError(t, a.InvalidateTags(t.Context()))
		require.NoError(t, a.InvalidateTags(t.Context(), "ann", "unknown"))
		require.Equal(t, []string{"3", "ann"}, a.keys())
		require.Equal(t, []string{"3", "ann"}, b.keys())

		long := strings.Repeat("t", 1000)
		invalidate := func() { require.NoError(t, a.InvalidateTags(t.Context(), "eve", long)) }
		b.loadTagged("stale", invalidate, "bob", "eve")
		require.NotContains(t, b.keys(), "stale")
		b.loadTagged("stale", invalidate, long)
		require.NotContains(t, b.keys(), "stale")
		b.loadTagged("eve", invalidate, "bob") // a key is not a tag
		b.loadTagged("4", func() { require.NoError(t, a.Invalidate(t.Context(), "bob")) }, "bob")
		require.Equal(t, []string{"3", "4", "ann", "eve"}, b.keys())
	})
}

func TestMaxTagsEvictsWhatItForgets(t *testing.T) {
	small := func(cfg *cache.InvalidatorConfig) { cfg.MaxTags = 10 }
	inOwnPair(t, small, func(t *testing.T, _ *clustertest.Network, a, b *ownCache) {
		var tags []string
		for i := range 50 {
			tags = append(tags, fmt.Sprint("user ", i))
			b.loadTagged(fmt.Sprint(i), func() {}, tags[i], tags[i])
		}
		require.Len(t, b.keys(), 10)
		require.NoError(t, a.InvalidateTags(t.Context(), tags...))
		require.Empty(t, b.keys())
	})
}

func TestTagsWithoutEvictFlush(t *testing.T) {
	onlyFlush := func(cfg *cache.InvalidatorConfig) { cfg.Evict, cfg.MaxTags = nil, 1 }
	inOwnPair(t, onlyFlush, func(t *testing.T, _ *clustertest.Network, a, b *ownCache) {
		b.loadTagged("1", func() {}, "ann", "bob")
		require.NoError(t, a.InvalidateTags(t.Context(), "ann"))
		require.Empty(t, b.keys())
	})
}
