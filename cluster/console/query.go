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
			a.cause = err
			a.Error = errorText(err)
			if err == nil {
				a.Value = &v
			} else if errors.Is(err, context.DeadlineExceeded) {
				a.Error = "deadline exceeded while waiting for this node"
			}

			mu.Lock()
			results[id] = a
			mu.Unlock()
		})
	}
	wg.Wait()
	return results
}

// errorText returns "" for nil, and only the handler's own message for the error of another node.
func errorText(err error) string {
	if remote, ok := errors.AsType[*cluster.RemoteError](err); ok {
		return remote.Text
	}
	if err != nil {
		return err.Error()
	}
	return ""
}

// otherNodes stands for the IDs that a node without links cannot know.
const otherNodes = "other nodes"

// addMissed completes the results of a request to all nodes, which are error texts by node ID. It
// adds one for each member that was not asked, unless that has left, restarted or been forgotten.
func (h *Handler) addMissed(results map[string]string) {
	for _, status := range h.cfg.Node.Status().Members {
		m := status.Member
		if _, asked := results[m.ID]; !asked {
			results[m.ID] = notReached(m)
		}
	}

	if h.cfg.Node.Internal().Unlinked() {
		results[otherNodes] = "not reached: there are no links, so repeat this on each node"
	}
}
