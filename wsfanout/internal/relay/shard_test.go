package relay_test

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/wsfanout/internal/home"
	"github.com/nines-go/nines/wsfanout/internal/relay"
)

func sharded(id string, budget int) *relay.Node {
	return relay.New(relay.Config{ID: id, NodeBytes: budget, Shards: simShards, ShardOf: shardOf})
}

// respond gives one result to each of a shard's requests, and returns their kinds.
func respond(s *relay.Shard, r relay.Result) (kinds []relay.Kind) {
	for _, a := range requestsOf(s) {
		if kinds = append(kinds, a.Kind); a.Kind != relay.Send {
			s.HandleResponse(0, &a, &r)
		}
	}
	return kinds
}

func TestShardsShareTheBudget(t *testing.T) {
	const budget = 10_000
	n := sharded("node", budget)
	fill := func(id home.ClientID, topic string) {
		s := n.ShardOf(topic)
		n.Attach(0, id, topic, home.Cursor{})
		respond(s, relay.Result{})
		respond(s, relay.Result{Log: logOf(1, 1)})
		for offset := uint64(2); offset <= 100; offset++ {
			s.Entry(0, topic, entry(offset, epoch, offset, 0))
		}
	}
	fill(1, "a")
	require.Greater(t, n.Stats().RingBytes, budget*9/10, "one topic may use all of it")
	fill(2, "b")
	stats := n.Stats()
	require.LessOrEqual(t, stats.RingBytes, budget)
	require.Equal(t, []int{2, 2, 200}, []int{stats.Topics, stats.Clients, int(stats.Appended)})
}

func TestShardsListenOnce(t *testing.T) {
	n := sharded("node", 0)
	publish := func(now time.Duration, topic string, err error) []relay.Kind {
		_, refused := n.ShardOf(topic).Publish(now, home.Publish{Topic: topic, ID: "id"})
		require.NoError(t, refused)
		return respond(n.ShardOf(topic), relay.Result{Err: err})
	}
	down := errors.New("down")
	require.Contains(t, publish(0, "a", down), relay.Listen)
	require.ErrorIs(t, n.Err(), down)
	require.NotContains(t, publish(0, "b", nil), relay.Listen, "during the backoff")
	require.NoError(t, n.Err())
	require.Contains(t, publish(time.Second, "d", nil), relay.Listen)
	require.NotContains(t, publish(time.Hour, "c", nil), relay.Listen)
}

func TestCancelFindsTheShard(t *testing.T) {
	n := sharded("node", 0)
	var handles []home.Handle
	for _, topic := range []string{"a", "b", "b", "a"} {
		h, err := n.ShardOf(topic).Publish(0, home.Publish{Topic: topic, ID: "id"})
		require.NoError(t, err)
		handles = append(handles, h)
	}
	for i, h := range handles {
		require.False(t, n.MayLeave())
		require.Equal(t, len(handles)-i, n.Stats().Publishing)
		n.Cancel(h)
	}
	require.True(t, n.MayLeave())
}

func TestTicketReachesTheShardOfItsTopic(t *testing.T) {
	for _, topic := range []string{"a", "b"} {
		far, near := sharded("far", 0).ShardOf(topic), sharded("near", 0)
		_, err := far.Publish(0, home.Publish{Topic: topic, ID: "far"})
		require.NoError(t, err)
		for range 2 {
			respond(far, relay.Result{Log: logOf(1, 1)})
			respond(far, relay.Result{Err: relay.ErrMoved})
		}
		ticket := requestsOf(far)[0].Data
		near.ShardOfTurn(ticket).Turn(0, ticket)
		_, err = near.ShardOf(topic).Publish(0, home.Publish{Topic: topic, ID: "near"})
		require.NoError(t, err)
		require.Equal(t, []relay.Kind{relay.Listen, relay.Send}, respond(near.ShardOf(topic), relay.Result{}))
		require.NotNil(t, near.ShardOfTurn(nil), "an application may send anything to the topic")
	}
}
