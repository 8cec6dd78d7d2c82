package home

import (
	"slices"

	"github.com/nines-go/nines/wsfanout/internal/wire"
)

// A planned move changes the leader or replica of a partition while both are still running, after a
// node joins, drains or returns. Config.Moves limits them, so that no topic waits behind much
// data. A partition that has lost its leader or replica does not queue (R22).

// startMove proposes a term for a planned move, or queues the move if too many are running. A move
// counts with the size of its copy, up to Config.HotBytes, so that many small ones run at once.
func (p *partition) startMove() {
	n := p.node
	if p.moveBytes == 0 && n.moveBytes >= n.cfg.Moves*n.cfg.HotBytes {
		p.setMoveQueued(true)
		return
	}

	size := n.cfg.HotBytes
	if p.role == leading && !p.copy.incomplete() { // otherwise the size is not known
		size = min(size, 1+p.copy.snapshotSize(size))
	}
	if p.propose() && p.role != idle && p.moveBytes == 0 && !p.fullyReplicated() {
		p.moveBytes = size
		n.moveBytes += size
	}
}

// setMoveQueued sets moveQueued and keeps Node.queuedMoves in step.
func (p *partition) setMoveQueued(on bool) {
	if p.moveQueued != on {
		p.moveQueued = on
		if on {
			p.node.queuedMoves++
		} else {
			p.node.queuedMoves--
		}
	}
}

// maybeEndMove frees the slot of a planned move that has completed or been abandoned.
func (p *partition) maybeEndMove() {
	if p.moveBytes > 0 && (p.role == idle || p.fullyReplicated()) {
		p.node.moveBytes -= p.moveBytes
		p.moveBytes = 0
	}
}

// fullyReplicated reports whether this node leads the partition and both it and its replica, if
// any, have finished their backfill.
func (p *partition) fullyReplicated() bool {
	return p.role == leading && !p.copy.incomplete() && (p.replica == "" || p.leader.replicaComplete)
}

// startQueuedMove takes one move from the queue and starts it if it is still needed. It reports
// false if none is queued or too many are running.
func (n *Node) startQueuedMove() bool {
	if n.queuedMoves == 0 || n.moveBytes >= n.cfg.Moves*n.cfg.HotBytes {
		return false
	}

	for i := range n.partitions {
		p := &n.partitions[i]
		if !p.moveQueued {
			continue
		}

		p.setMoveQueued(false)
		if p.role == idle {
			p.maybePropose()
		} else {
			p.checkPlacement(false)
		}
		return true
	}
	return false
}

// startQueuedBackfills starts the backfills that were waiting for a free slot. It reports false if
// nothing has changed since its last call.
func (n *Node) startQueuedBackfills() bool {
	if !n.mayFetch {
		return false
	}

	n.mayFetch = false
	for i := range n.partitions {
		if n.activeFetches >= n.cfg.Moves {
			break
		}
		if p := &n.partitions[i]; p.fetch == nil && p.copy.incomplete() {
			p.backfill()
		}
	}
	return true
}

// After a failure most partitions need a new replica at once. Their copies are sent a few at a
// time, so that a partition that a publish waits for does not queue behind all the others (R27).

// sendWant notifies the proposer, once per term, that publishes of this node are waiting for it.
func (p *partition) sendWant() {
	if t := p.promised.Term; t != p.active.Term && t != p.wanted && p.publishes.len() > 0 {
		p.wanted = t
		if t.Node != p.node.cfg.ID {
			p.send(t.Node, &wire.Want{Header: p.header()})
		}
	}
}

// onWant notes that a publish waits for this node's proposal, which may then skip the queue of
// installs (R27).
func (p *partition) onWant() {
	if p.role == preparing {
		p.wanted = p.term
	}
}

// admitInstall reports whether a complete proposal may install its copy now. If not, it queues the
// proposal.
func (p *partition) admitInstall() bool {
	n := p.node
	if p.replica != "" && p.wanted != p.term && n.installBytes >= n.cfg.InstallBytes {
		if !p.installDeferred {
			p.installDeferred = true
			n.deferredInstalls = append(n.deferredInstalls, p)
		}
		return false
	}

	p.installBytes = p.copy.snapshotSize(n.cfg.HotBytes)
	n.installBytes += p.installBytes
	return true
}

// releaseInstall removes the partition's INSTALL from the bytes in flight.
func (p *partition) releaseInstall() {
	p.node.installBytes -= p.installBytes
	p.installBytes = 0
}

// startDeferredInstall continues one queued proposal, and reports false if none may continue.
func (n *Node) startDeferredInstall() bool {
	i := slices.IndexFunc(n.deferredInstalls, func(p *partition) bool { return p.wanted == p.term || n.installBytes < n.cfg.InstallBytes })
	if i < 0 {
		return false
	}

	p := n.deferredInstalls[i]
	p.installDeferred = false
	n.deferredInstalls = slices.Delete(n.deferredInstalls, i, i+1)
	n.mayFetch = n.mayFetch || len(n.deferredInstalls) == 0

	if p.role == preparing {
		p.collectPromises()
	}
	return true
}
