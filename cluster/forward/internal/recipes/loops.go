package recipes

import (
	"context"
	"crypto/sha256"
	"sync"

	"github.com/nines-go/nines/cluster"
	"github.com/nines-go/nines/election"
	"github.com/nines-go/nines/ha"
)

// spread runs loop on one node, which depends on name. The loop must run until its context ends.
func spread(app *ha.App, name string, loop func(context.Context, *election.Lock)) error {
	mutex, err := app.Mutex("loop/"+name, nil)
	if err != nil {
		return err
	}
	takeTurn := func(ctx context.Context) error {
		var watcher sync.WaitGroup
		defer watcher.Wait()
		ctx, end := context.WithCancel(ctx)
		defer end()
		watcher.Go(func() {
			awaitChosen(ctx, app.Node(), name, false)
			end()
		})
		lock, err := mutex.Lock(ctx)
		if err == nil {
			defer lock.Unlock(ctx)
			context.AfterFunc(lock.Context(), end)
			loop(ctx, lock)
		}
		if ctx.Err() != nil {
			return nil
		}
		return err
	}
	return app.Add(func(ctx context.Context) (err error) {
		for err == nil && awaitChosen(ctx, app.Node(), name, true) {
			err = takeTurn(ctx)
		}
		return err
	})
}

// awaitChosen waits until chosen returns want. It returns false if ctx has ended.
func awaitChosen(ctx context.Context, node *cluster.Node, name string, want bool) bool {
	changed := make(chan struct{}, 1)
	defer node.Notify(changed)()
	for ctx.Err() == nil && chosen(node, name) != want {
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
	return ctx.Err() == nil
}

// chosen reports whether this node has the highest hash for name among those that are not draining.
func chosen(node *cluster.Node, name string) bool {
	var best, highest string
	for _, id := range node.Alive() {
		hash := sha256.Sum256([]byte(id + name))
		if node.Fate(id) != cluster.FateDraining && string(hash[:]) > highest {
			best, highest = id, string(hash[:])
		}
	}
	return best == node.ID()
}
