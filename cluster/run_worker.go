package cluster

import (
	"context"
	"time"

	"github.com/nines-go/nines/cluster/internal/membership"
)

// workLoop is the worker. It handles the consequences of changes that are too slow for the roster's
// lock: redialing, announcements, cleaning up, events and hooks. It also sends the periodic pings.
func (n *Node) workLoop(ctx context.Context) {
	ping := time.NewTicker(pingInterval)
	defer ping.Stop()

	var returns uint64
	for {
		select {
		case <-ctx.Done():
			return
		case <-ping.C:
			n.detector.pingNextBatch()
			continue
		case <-n.roster.workNow:
		}

		n.events.prune(&n.roster)
		c := n.roster.takeChanges()
		if c.returns != returns {
			returns = c.returns
			n.detector.redialAll()
		}

		// A failure or leave is announced only once. Each announcement marks its sender as changed
		// at the receiver, so two nodes that consider each other failed would otherwise respond
		// without end.
		if c.self || n.events.anyNewDeparture(c.entries) {
			n.announcer.announce()
		}

		for i, e := range c.entries {
			if e.ID != n.ID() {
				n.cleanUp(ctx, e)
				n.events.record(e, c.members[i])
			}
		}
		if n.cfg.Hooks.MemberChanged != nil {
			n.hooks.add(c.members)
		}
	}
}

// cleanUp releases the link of a member that has left. On the oldest node, it also deletes the
// discovery entry of a member that has left, died or been forgotten.
func (n *Node) cleanUp(ctx context.Context, e membership.Member) {
	if e.Left {
		n.mesh.Forget(e.ID)
	}

	// If the process is running after all, it registers again.
	hasEnded := e.Left || e.Dead || e.Forgotten
	if hasEnded && !e.OnlyReported() && n.roster.isOldest() {
		n.run.spawn(func() {
			err := n.registry.deregister(ctx, e.ID)
			if err != nil {
				n.log.Debug("the row of a process that ended stays until it is stale", "id", e.ID, "err", err)
			}
		})
	}
}
