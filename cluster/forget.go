package cluster

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/nines-go/nines/cluster/internal/membership"
)

// Forget removes a dead or failed member from discovery and from the Status of all nodes, without
// waiting for Config.ForgetAfter. Its Fate becomes "dead". If the process is still running, it
// rejoins when it can.
//
// Forget returns ErrNoMember for an unknown ID, and another error for a member that is present or
// has left. A *PeersError lists the peers that were not reached before ctx ended; they are notified
// later.
func (n *Node) Forget(ctx context.Context, id string) error {
	if n.run.life.Closed() {
		return ErrClosed
	}

	var fate, name string
	n.roster.update(func(t *membership.Table, now time.Time) {
		e := t.Get(id)
		if e.OnlyReported() {
			return
		}

		fate = e.State
		name = id
		if e.Info != nil {
			name = cmp.Or(e.Info.Name, id)
		}
		if fate == FateDead || fate == FateFailed {
			t.Forget(id, now)
		}
	})

	switch fate {
	case "":
		return fmt.Errorf("cluster: forget %q: %w: give the ID of one that is dead or failed", id, ErrNoMember)
	case FateDead, FateFailed:
	default:
		return fmt.Errorf("cluster: forget %s: it is %s: only a dead or failed member can be forgotten", name, fate)
	}

	n.log.Info("member forgotten", "peer", id, "name", name)
	err := n.announcer.announceAndWait(ctx)
	if n.cfg.Discovery != nil {
		if deregisterErr := n.registry.deregister(ctx, id); deregisterErr != nil {
			return fmt.Errorf("cluster: forget %s: its row in discovery stays: %w", name, deregisterErr)
		}
	}
	return err
}
