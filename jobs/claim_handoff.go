package jobs

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/nines-go/nines/internal/connbudget"
	"github.com/nines-go/nines/jobs/internal/store"
)

// yielding is the claimer's state while the workers' pool is refused and its own is not. It then
// leaves to healthy peers the jobs that those can run, and still claims all others.
type yielding struct {
	peers  []store.Node // the healthy ones; empty unless the pool is refused
	readAt time.Time
}

// findHealthyPeers updates c.yielding.
func (c *claimer) findHealthyPeers(ctx context.Context) error {
	if connbudget.StandingOf(c.db) != connbudget.Refused {
		c.yielding = yielding{}
		return nil
	}
	if time.Since(c.yielding.readAt) < c.times.watch {
		return nil
	}

	nodes, err := c.store.Nodes().All(ctx)
	if err != nil {
		return err
	}
	peers := slices.DeleteFunc(nodes, func(n store.Node) bool {
		return n.ID == c.id || !n.Working || n.AgeUS > c.times.heartbeatTimeout().Microseconds()
	})
	c.yielding = yielding{peers: peers, readAt: time.Now()}
	return nil
}

// keeps returns those of the kinds that no healthy peer runs in the queue.
func (y yielding) keeps(queue string, kinds []store.Kind) []store.Kind {
	for _, peer := range y.peers {
		if slices.Contains(strings.Fields(peer.Queues), queue) {
			served := strings.Fields(peer.Kinds)
			kinds = slices.DeleteFunc(slices.Clone(kinds), func(k store.Kind) bool {
				return slices.Contains(served, k.Name)
			})
		}
	}
	return kinds
}
