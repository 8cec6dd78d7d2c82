// Package settled lets the packages that build on a Node wait for its first view of the cluster.
package settled

import (
	"context"
	"errors"

	"github.com/nines-go/nines/cluster"
)

// Wait returns nil once n.Alive is not nil, and an error if ctx ends or n is closed first. Unlike
// WaitReady, it also returns on a node that is draining or has yielded.
func Wait(ctx context.Context, n *cluster.Node) error {
	changed := make(chan struct{}, 1)
	defer n.Notify(changed)()

	for n.Alive() == nil {
		if err := n.Check(ctx); errors.Is(err, cluster.ErrClosed) {
			return err
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return nil
}
