package home

import (
	"time"

	"github.com/nines-go/nines/wsfanout/internal/wire"
)

// Resync tells the Node that frames to or from peer may have been lost (R24). Both ends must call
// it: the receiver before it handles a later frame, and the sender at any time after the loss.
// A call without a loss costs some new terms but is safe.
func (n *Node) Resync(now time.Duration, peer string) {
	n.advanceClock(now)
	for i := range n.partitions {
		n.partitions[i].resync(peer)
	}
	n.runPending()
}

// resync ends a term whose replication may have a hole, and repeats the requests in flight.
func (p *partition) resync(peer string) {
	// As the peer's replica, this node may have missed records, so it refuses the rest of the term.
	if p.copy != nil && p.copy.term.Node == peer {
		p.interrupted = p.copy.term
		if p.promised.Term == p.copy.term {
			p.send(peer, &wire.Nack{Header: p.header(), Refused: p.copy.term, Promised: p.highestPromised()})
		}
	}

	// A term of this node starts again if the peer takes part in it. Any other peer may only have
	// missed an ACTIVE or an OFFER.
	switch {
	case p.role == preparing && p.proposal.asked[peer], p.role != idle && p.replica == peer:
		p.stepDown()
		p.propose()
	case p.role == leading:
		p.send(peer, &wire.Active{Header: p.header(), Term: p.term, Replica: p.replica})
		p.checkPlacement(true)
	}

	// The replica acknowledges publishes too (R30), so its responses may be among the lost frames.
	if p.active.Replica == peer {
		p.releaseAll()
	}

	// Repeat the subscriptions, publishes and RETURN that were sent to the peer as the leader.
	if p.active.Term.Node == peer {
		p.followLeader(p.active)
		if p.role == idle {
			p.sendReturn()
		}
	}
}
