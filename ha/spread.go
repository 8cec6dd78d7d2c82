package ha

import (
	"context"
	"fmt"
	"sync"

	"github.com/nines-go/nines/cluster"
	"github.com/nines-go/nines/election"
)

// Nodes divide the loops among each other only if they agree on these names.
const (
	loopsTag    = "loops"     // "on" while the node can hold mutexes, and otherwise "off"
	loopMutex   = "loop/"     // followed by the loop's name
	canaryMutex = "loops-on/" // followed by the node's ID
)

// Spread runs loop on one node at a time, which depends on name, so that many standing loops use all
// nodes. Call it for each loop on every node, including workers, before Serve. As with [App.Every],
// the result need not be checked.
//
// loop must run until its context ends, and is called again if it returns earlier. The context ends
// when the loop moves or its lock is lost, and the lock can fence the loop's writes. A node that joins
// takes its share. One that drains or loses the database gives its share up, and the other loops stay
// where they are. No loop runs while the database is down.
//
// The name must suit a mutex. Spread uses the mutex "loop/"+name, and the node's tag "loops".
func (a *App) Spread(name string, loop func(context.Context, *election.Lock)) error {
	return a.report(a.setUp("Spread", func() error {
		mutex, err := a.Mutex(loopMutex+name, nil)
		switch {
		case err != nil:
			return err
		case loop == nil:
			return fmt.Errorf("the loop %q is nil", name)
		case a.created[loopMutex+name] != nil:
			return fmt.Errorf("the App has a loop called %q already: give each its own name", name)
		}
		if err := a.volunteerLocked(); err != nil {
			return err
		}

		s := spreadLoop{a.node, name, mutex, loop}
		a.created[loopMutex+name] = s
		a.parts = append(a.parts, s.run)
		return nil
	}))
}

// volunteerLocked adds the part that maintains loopsTag, unless the node has one.
func (a *App) volunteerLocked() error {
	switch value := a.node.Tag(a.node.ID(), loopsTag); value {
	case "":
	case "off":
		return nil
	default:
		return fmt.Errorf("the program has set the node's tag %q to %q: rename that tag", loopsTag, value)
	}

	canary, err := a.Mutex(canaryMutex+a.node.ID(), nil)
	if err == nil {
		err = a.node.SetTag(loopsTag, "off")
	}
	if err != nil {
		return err
	}

	a.parts = append(a.parts, func(ctx context.Context) (err error) {
		for err == nil {
			err = volunteer(ctx, a.node, canary)
		}
		if ctx.Err() != nil {
			return nil
		}
		return err
	})
	return nil
}

// volunteer offers this node for loops while it holds a mutex of its own, which proves that it can.
func volunteer(ctx context.Context, node *cluster.Node, canary *election.Mutex) error {
	lock, err := canary.Lock(ctx) // It waits through an outage.
	if err != nil {
		return err
	}
	defer lock.Unlock(ctx) // A failure only leaves the row to expire.

	// The tag exists, so SetTag fails only after the node has stopped.
	_ = node.SetTag(loopsTag, "on")
	defer func() { _ = node.SetTag(loopsTag, "off") }()
	select {
	case <-lock.Context().Done():
	case <-ctx.Done():
	}
	return ctx.Err()
}

// A spreadLoop is one call of Spread. Only the node that owns its name asks for the mutex, which keeps
// the loop from running twice while the nodes disagree.
type spreadLoop struct {
	node  *cluster.Node
	name  string
	mutex *election.Mutex
	loop  func(context.Context, *election.Lock)
}

func (s spreadLoop) run(ctx context.Context) (err error) {
	for err == nil && s.awaitChosen(ctx, true) {
		err = s.runWhileChosen(ctx)
	}
	return err
}

func (s spreadLoop) runWhileChosen(ctx context.Context) error {
	var watcher sync.WaitGroup
	defer watcher.Wait()
	ctx, end := context.WithCancel(ctx)
	defer end()
	watcher.Go(func() {
		s.awaitChosen(ctx, false)
		end()
	})

	lock, err := s.mutex.Lock(ctx)
	if err == nil {
		defer lock.Unlock(ctx) // A failure only makes the next node wait for the TTL.
		context.AfterFunc(lock.Context(), end)
		s.loop(ctx, lock)
	}
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// awaitChosen waits until isChosen returns want. It returns false if ctx has ended.
func (s spreadLoop) awaitChosen(ctx context.Context, want bool) bool {
	changed := make(chan struct{}, 1)
	defer s.node.Notify(changed)()

	for ctx.Err() == nil && s.isChosen() != want {
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
	return ctx.Err() == nil
}

// isChosen reports whether this node owns the name among those that take loops.
func (s spreadLoop) isChosen() bool {
	takesLoops := func(id string) bool { return s.node.Tag(id, loopsTag) == "on" }
	return s.node.Owner(s.name, takesLoops) == s.node.ID()
}
