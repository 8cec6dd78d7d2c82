package tests

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/cluster"
	"github.com/nines-go/nines/wsfanout"
)

// statementTime is the simulated duration of a statement on a database nearby.
const statementTime = 500 * time.Microsecond

// startNotified starts n nodes, and waits until they are idle and push their rows to each other.
func (g *group) startNotified(n int) []*node {
	nodes := g.start(names(n)...)
	g.slowDown(statementTime)
	time.Sleep(2 * time.Second)
	return nodes
}

// A message takes up to five inserts: to the topic's leader, to the replica, back, to the publisher
// and to the subscriber. Together they are shorter than one pause between inserts. A few messages
// also wait for another statement, such as a delete.
func TestMessageWaitsOnlyForItsOwnInserts(t *testing.T) {
	t.Parallel()
	simulateNotified(t, func(g *group) {
		const topics, messages = 25, 100
		t := g.t
		g.startNotified(4)
		hubs := runHubs(g)

		var subscriptions []*wsfanout.Subscription
		for i := range topics {
			s, err := hubs[1].Subscribe(t.Context(), fmt.Sprint("user", i), nil)
			require.NoError(t, err)
			subscriptions = append(subscriptions, s)
		}

		var delays []time.Duration
		for i := range messages {
			time.Sleep(20 * time.Millisecond)
			began := time.Now()
			published := make(chan error)
			go func() {
				_, err := hubs[0].Publish(t.Context(), fmt.Sprint("user", i%topics), []byte(strconv.Itoa(i)), nil)
				published <- err
			}()

			event, err := subscriptions[i%topics].Next(t.Context())
			delays = append(delays, time.Since(began))
			require.NoError(t, err)
			require.NoError(t, <-published)
			require.Equal(t, strconv.Itoa(i), string(event.Data))
		}
		slices.Sort(delays)
		require.LessOrEqual(t, delays[messages*8/10], 5*statementTime)
	})
}

func TestAcknowledgementsAndHeartbeatsShareTheInsertsOfPayloads(t *testing.T) {
	t.Parallel()
	simulateNotified(t, func(g *group) {
		const seconds, perSecond = 2, 80
		nodes := g.startNotified(2)
		requested := make(chan struct{})
		go func() {
			defer close(requested)
			tick := time.NewTicker(time.Second / perSecond)
			defer tick.Stop()
			for range seconds * perSecond {
				_, err := nodes[0].Request(g.t.Context(), nodes[1].ID(), "echo", []byte("1"))
				assert.NoError(g.t, err)
				<-tick.C
			}
		}()
		statements, _ := g.cost(seconds)
		<-requested

		// The allowance is for polls, deletes, and an exchange of memberlist's state.
		require.LessOrEqual(g.t, statements, uint64(2*perSecond+20))
	})
}

// The acknowledgement for b becomes due just after a payload for c, and no payload follows.
func TestAcknowledgementAfterTheLastPayloadGoesWithAHeartbeat(t *testing.T) {
	t.Parallel()
	simulateNotified(t, func(g *group) {
		const ackDelay, heartbeatInterval = 50 * time.Millisecond, 250 * time.Millisecond
		nodes := g.startNotified(3)
		a, b, c := nodes[0], nodes[1], nodes[2]

		requireEcho(g.t, b, a, 1)
		time.Sleep(ackDelay - 5*time.Millisecond)
		requireEcho(g.t, a, c, 1)
		require.Positive(g.t, b.retained())

		time.Sleep(heartbeatInterval + 5*time.Millisecond)
		require.Zero(g.t, b.retained())
	})
}

// A compressed message has small rows, but its sender waits for acknowledgements like any other. This
// one is four times the link's window.
func TestLargeCompressedMessageWaitsForNoHeartbeat(t *testing.T) {
	t.Parallel()
	simulateNotified(t, func(g *group) {
		const heartbeatInterval = 250 * time.Millisecond
		compress := func(c *cluster.Config) { c.Compress = true }
		a, b := g.add("a", compress), g.add("b", compress)
		b.Handle("discard", func(context.Context, string, []byte) ([]byte, error) { return nil, nil })
		g.start()
		g.slowDown(statementTime)
		time.Sleep(2 * time.Second)

		began := time.Now()
		_, err := a.Request(g.t.Context(), b.ID(), "discard", make([]byte, 16<<20))
		require.NoError(g.t, err)
		require.Less(g.t, time.Since(began), heartbeatInterval)
	})
}

// retained returns the bytes that the node's peers have not acknowledged.
func (n *node) retained() (bytes int) {
	for _, p := range n.Stats().Peers {
		bytes += p.Retained
	}
	return bytes
}

func TestBusyNodesPauseBetweenInsertsAndKeepTheOrder(t *testing.T) {
	t.Parallel()
	simulateNotified(t, func(g *group) {
		nodes := g.startNotified(3)
		stop := g.traffic(0, 8)
		statements, _ := g.cost(1)
		stop()

		// A node inserts once in 3 ms. The rest is for polls and deletes.
		require.LessOrEqual(g.t, statements, uint64(len(nodes)*350))
	})
}
