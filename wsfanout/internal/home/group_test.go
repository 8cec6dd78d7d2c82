package home_test

import (
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/wsfanout/internal/home"
	"github.com/nines-go/nines/wsfanout/internal/wire"
)

func TestGroupByShardKeepsTheOrderThatMatters(t *testing.T) {
	n, err := home.New(home.Config{ID: "A", Shards: 16})
	require.NoError(t, err)
	const size = 1000
	barriers := map[int]bool{0: true, 3: true, 4: true, 700: true, size - 1: true}
	rng := rand.New(rand.NewPCG(1, 0))
	messages, original := make([]home.Message, size), map[home.Message]int{}
	for i := range messages {
		h := wire.Header{Part: rng.IntN(wire.Partitions)}
		if messages[i] = (&wire.Rep{Header: h}); barriers[i] {
			messages[i] = &wire.Nack{Header: h}
		}
		original[messages[i]] = i
	}
	n.GroupByShard(messages)
	last, barrier, runs := map[*home.Shard]int{}, -1, 0
	for i, m := range messages {
		s, was := n.ShardFor(m), original[m]
		if s == nil {
			require.Equal(t, was, i)
			barrier = i
			continue
		}
		require.Greater(t, was, max(barrier, last[s]))
		if last[s] = was; s != n.ShardFor(messages[i-1]) {
			runs++
		}
	}
	require.LessOrEqual(t, runs, 2+5*16)
}
