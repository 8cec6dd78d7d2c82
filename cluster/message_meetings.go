package cluster

import (
	"maps"
	"sync"
	"sync/atomic"
)

// connectionCounter implements Node.Meetings. The links report that they are up on one goroutine
// and deliver messages on others, so a message can overtake the report. The counter therefore also
// increases for messages from peers that are not known to be linked.
type connectionCounter struct {
	count atomic.Uint64
	// linked holds the peers whose current connection has been counted. The map is copied on write.
	linked atomic.Pointer[map[string]struct{}]

	mu sync.Mutex // serializes changes of linked
}

// modify replaces the map of linked peers with a copy that fn has changed.
func (c *connectionCounter) modify(fn func(linked map[string]struct{})) {
	c.mu.Lock()
	defer c.mu.Unlock()

	linked := map[string]struct{}{}
	if old := c.linked.Load(); old != nil {
		maps.Copy(linked, *old)
	}
	fn(linked)
	c.linked.Store(&linked)
}

// up records that the link to a peer has come up.
func (c *connectionCounter) up(id string) {
	c.count.Add(1)
	c.modify(func(linked map[string]struct{}) { linked[id] = struct{}{} })
}

// down records that the link to a peer has gone down.
func (c *connectionCounter) down(id string) {
	c.modify(func(linked map[string]struct{}) { delete(linked, id) })
}

// beforeMessage must be called before messages from a peer become visible to handlers.
func (c *connectionCounter) beforeMessage(from string) {
	if linked := c.linked.Load(); linked != nil {
		if _, ok := (*linked)[from]; ok {
			return
		}
	}
	c.count.Add(1)
}

// Meetings returns a counter that increases whenever a link to a peer comes up, before the first
// message on that link is handled. It costs one atomic load.
//
// Deprecated: Use [Node.Absences], which increases only if messages may have been missed.
func (n *Node) Meetings() uint64 { return n.messenger.connections.count.Load() }
