package console

import (
	"context"
	"errors"
	"sync"

	"github.com/nines-go/nines/cluster"
)

// nodeResult is one node's response to a query, or the reason why there is none.
type nodeResult[A any] struct {
	Error string `json:"error,omitempty"`
	Value *A     `json:"value,omitempty"`
	cause error
}

// queryNodes sends the request q to the node only, or to all nodes if only is empty. It returns the
// results by node ID, after at most the timeout for queries.
func queryNodes[A, Q any](ctx context.Context, h *Handler, only, topic string, q Q) map[string]nodeResult[A] {
	ctx, cancel := context.WithTimeout(ctx, h.timeouts.query)
	defer cancel()
	return queryNodesContext[A](ctx, h.cfg.Node, only, topic, q)
}

// queryNodesContext is like queryNodes, but only ctx bounds the wait.
func queryNodesContext[A, Q any](ctx context.Context, n *cluster.Node, only, topic string, q Q) map[string]nodeResult[A] {
	ids := []string{only}
	if only == "" {
		ids = n.Alive()
	}
	if len(ids) == 0 {
		ids = []string{n.ID()}
	}

	var mu sync.Mutex
	var wg sync.WaitGroup
	results := map[string]nodeResult[A]{}
	for _, id := range ids {
		wg.Go(func() {
			var a nodeResult[A]
			v, err := cluster.RequestJSON[A](ctx, n, id, topic, q)
			var remote *cluster.RemoteError
			a.cause = err
			switch {
			case errors.As(err, &remote):
				a.Error = remote.Text
			case err != nil:
				a.Error = err.Error()
			default:
				a.Value = &v
			}

			mu.Lock()
			results[id] = a
			mu.Unlock()
		})
	}
	wg.Wait()
	return results
}
