package home

import (
	"strings"
	"sync/atomic"
	"time"

	"github.com/nines-go/nines/wsfanout/internal/wire"
)

// A link cannot take a message back, and everything else waits behind it. The send window therefore
// bounds the weight of the publishes that a node has in flight (R11). Further ones wait in their
// partition, where a timeout removes them.
const (
	// sendWindow is the weight up to which every partition may send. By default, SQL links carry it
	// in a second.
	sendWindow = 8 << 20
	// Up to maxInFlight, a partition may still use its reserve, so that a flooded topic does not
	// stop the others. Above that, it may send one smallPublish at a time.
	maxInFlight      = 48 << 20
	partitionReserve = 16 << 10
	smallPublish     = 2 << 10

	// publishOverhead is the weight of a publish besides its data.
	publishOverhead = 128
	// abandonedFactor multiplies the weight of a publish whose callers have given up. The queues are
	// thus shorter while they cause timeouts.
	abandonedFactor = 4
)

// A windowShare is a partition's part of the send window.
type windowShare struct {
	admitted  int // how many of the pending publishes have been sent in this term; the rest wait
	weight    int // of the publishes in flight, including the abandoned ones
	abandoned fifo[abandonedPublish]
	route     *route // nil before the first term
}

// A route is shared by the partitions whose leader and replica are the same two nodes. They stall
// together. A count for each peer would also charge the healthy partner of a stalled one.
type route struct {
	nodes  [2]string // in ascending order
	weight atomic.Int64
}

// chooseRoute joins the route of the active term. The partition must have nothing in flight.
func (p *partition) chooseRoute() {
	leader := p.active.Term.Node
	replica := p.active.Replica
	nodes := [2]string{min(leader, replica), max(leader, replica)}

	for i := range p.node.partitions {
		if r := p.node.partitions[i].window.route; r != nil && r.nodes == nodes {
			p.window.route = r
			return
		}
	}
	p.window.route = &route{nodes: nodes}
}

// load returns the weight that the limits apply to. Whatever other routes have in flight, each gets
// a share of the limits, such that the shares of one peer's routes add up to them.
func (p *partition) load() int64 {
	n := p.node
	load := n.inFlight.Load()
	if r := p.window.route; r != nil {
		routesPerPeer := int64(max(1, len(n.members)-1))
		load = min(load, routesPerPeer*r.weight.Load())
	}
	return load + n.testLoad
}

// An abandonedPublish was in flight when its last waiter left. It is never sent again.
type abandonedPublish struct {
	id        windowID
	generated bool // no other publish has its ID
	weight    int
	expires   time.Duration // in case its response is lost
}

// weight returns what the publish counts in the send window.
func (pending *pendingPublish) weight() int { return len(pending.Data) + publishOverhead }

// sendWaiting sends the publishes that wait, in order, as far as the window has room.
func (p *partition) sendWaiting() {
	w := &p.window
	for w.admitted < p.publishes.len() && p.hasRoom(p.publishes.all()[w.admitted]) {
		if !p.sendPublish(w.admitted) {
			return
		}
		w.admitted++
	}
}

// hasRoom reports whether the send window admits a publish now. The constants above describe its
// three stages.
func (p *partition) hasRoom(pending *pendingPublish) bool {
	switch load := p.load(); {
	case load < sendWindow:
		return true
	case load < maxInFlight:
		return p.window.weight < partitionReserve
	}
	return p.window.weight == 0 && pending.weight() <= smallPublish
}

// addWeight changes the weight in flight of the partition, of its route and of the node.
func (p *partition) addWeight(weight int) {
	p.window.weight += weight
	p.window.route.weight.Add(int64(weight))
	p.node.inFlight.Add(int64(weight))
}

// endFlight takes a publish out of the window, if it is in flight.
func (p *partition) endFlight(pending *pendingPublish) {
	if pending.inFlight {
		pending.inFlight = false
		p.addWeight(-pending.weight())
	}
}

// abandonPublish removes the i-th pending publish. If that is in flight, it stays in the window.
func (p *partition) abandonPublish(i int) {
	if pending := p.publishes.all()[i]; pending.inFlight {
		// The ID is copied because it may share the memory of the data.
		a := abandonedPublish{
			id:        windowID{pending.Topic, strings.Clone(pending.ID)},
			generated: pending.Generated,
			weight:    abandonedFactor * pending.weight(),
			expires:   p.node.now + 2*p.node.cfg.Uncertain,
		}
		p.window.abandoned.push(a)
		p.addWeight(a.weight)
		p.endFlight(pending)
	}
	p.removePublish(i)
}

// releaseAcknowledged releases the abandoned publishes that m responds to. A leader may respond
// only once to several with the same ID.
func (p *partition) releaseAcknowledged(m *wire.PubAck) {
	for i := 0; i < p.window.abandoned.len(); {
		a := &p.window.abandoned.all()[i]
		if a.id != (windowID{m.Topic, m.ID}) {
			i++
			continue
		}

		unique := a.generated
		p.release(i)
		if unique {
			return
		}
	}
}

// releaseExpired releases the abandoned publishes whose response is presumed lost.
func (p *partition) releaseExpired() {
	for q := &p.window.abandoned; q.len() > 0 && q.all()[0].expires <= p.node.now; {
		p.release(0)
	}
}

// releaseAll releases the abandoned publishes when no response to them can be expected.
func (p *partition) releaseAll() {
	for p.window.abandoned.len() > 0 {
		p.release(0)
	}
}

// release takes the i-th abandoned publish out of the window.
func (p *partition) release(i int) {
	p.addWeight(-p.window.abandoned.all()[i].weight)
	p.window.abandoned.remove(i)
}
