package cluster

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/nines-go/nines/cluster/internal/membership"
)

// Forget takes a process that is down, and that nobody will start again, off the Status of all nodes and out of discovery, where it would stay red
// for 24 h. It needs the process's ID, as Members has it. A process that is no member is ErrNoMember; one that is here, or said goodbye, is
// an error that says so. What is forgotten is given up for good, its Fate is "dead": be sure that it does not run. If it does, cut off, its Run ends
// with ErrEvicted when it meets the others again. A *PeersError names those that could not be told within ctx; they learn it later.
func (n *Node) Forget(ctx context.Context, id string) error {
	if n.life.Closed() {
		return ErrClosed
	}
	var fate, name string
	n.update(func(t *membership.Table, now time.Time) {
		e := t.Get(id)
		if e.OnlyReported() {
			return
		}
		fate, name = e.State, id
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
		return fmt.Errorf("cluster: forget %s: it is %s: only who is dead or failed can be forgotten", name, fate)
	}
	n.log.Info("member forgotten", "peer", id, "name", name)
	err := n.tellAll(ctx)
	if n.cfg.Discovery != nil {
		if gone := n.withDiscovery(ctx, func(ctx context.Context) error { return n.cfg.Discovery.Deregister(ctx, id) }); gone != nil {
			return fmt.Errorf("cluster: forget %s: its row in discovery stays: %w", name, gone)
		}
	}
	return err
}
