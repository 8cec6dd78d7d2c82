package cluster

import "github.com/nines-go/nines/internal/part/serving"

// Serving reports whether this node belongs to the group that serves. It is false only while the
// node yields to running nodes that it cannot reach; Notify signals each change. A node that yields
// is not ready, does not lead, closes its sockets, and neither relays the outbox nor answers from
// its caches. See
// https://github.com/nines-go/nines/blob/main/docs/reference/cluster.md#which-nodes-serve.
func (n *Node) Serving() bool { return !n.arbiter.verdict.Load().Yielding }

// Authoritative is stricter than Serving: it is also false while nodes that this one cannot reach
// may be serving in its place, which it takes a few seconds to rule out, and once this node has
// left. Use it for state of your own that only one side of a network partition should act on. It is
// not a lock: when the verdict passes to the other side, it can be true on both for a moment. It
// does not block.
func (n *Node) Authoritative() bool {
	_, ok := n.arbiter.Authority()
	return ok
}

// unable reports whether this node is not ready for a lasting reason other than the serving rule.
func (n *Node) unable() bool {
	for _, r := range n.Status().Reasons {
		if r.NotReady && r.Code != CodeIsolated && r.Code != CodeUnreachable && r.Code != CodePaused {
			return true
		}
	}
	return false
}

// The other blocks find these methods without importing this package.
var (
	_ serving.Yielder   = (*Node)(nil)
	_ serving.Zoner     = (*Node)(nil)
	_ serving.Requester = (*Node)(nil)
)
