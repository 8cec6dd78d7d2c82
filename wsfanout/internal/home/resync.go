package home

import (
	"time"

	"github.com/nines-go/nines/wsfanout/internal/wire"
)

// Resync tells the Node that frames to or from peer may have been lost (R24). Both ends must call
// it: the receiver before it handles a later frame, and the sender at any time after the loss.
// A call without a loss costs some new terms but is safe.
func (n *Node) Resync(now time.Duration, peer string) {
	n.begin(now)
	for i := range n.parts {
		n.parts[i].resync(peer)
	}
	n.settle()
}

// resync ends a term whose replication may have a hole, and repeats the requests in flight.
func (p *part) resync(peer string) {
	if p.cp != nil && p.cp.acc.Node == peer {
		p.interrupted = p.cp.acc
		if p.promised.Term == p.cp.acc {
			p.send(peer, &wire.Nack{P: p.head(), Refused: p.cp.acc, Promised: p.highestPromised()})
		}
	}
	switch {
	case p.role == preparing && p.prep.asked[peer], p.role != idle && p.replica == peer:
		p.stepDown()
		p.propose()
	case p.role == leading:
		p.send(peer, &wire.Active{P: p.head(), G: p.g, Replica: p.replica})
		p.check(true)
	}
	if p.active.Term.Node == peer {
		p.learn(p.active)
		if p.role == idle {
			p.giveBack()
		}
	}
}
