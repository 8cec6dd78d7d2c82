package cluster

import (
	"context"
	"errors"
	"sync"

	"github.com/nines-go/nines/cluster/internal/membership"
)

// requestAll implements serving.Arbiter.RequestAll.
func (n *Node) requestAll(ctx context.Context, topic string, payload []byte) error {
	// AwaitExclusive waits until the members that have failed can no longer be using their caches.
	// It also ends if such a member returns meanwhile, although that one may not have handled the
	// queued message yet. The return changes Absences, so another round sends it a request.
	var done sync.Map
	for {
		absences := n.roster.absences.Load()
		err := n.requestMembers(ctx, topic, payload, &done)
		if err == nil {
			err = n.arbiter.AwaitExclusive(ctx)
		}
		if err != nil || n.roster.absences.Load() == absences {
			return err
		}
	}
}

// errMemberAbsent is the result of requestMember for a member that has failed, died or left.
var errMemberAbsent = errors.New("the member is absent")

// requestMembers calls requestMember for the members that are not in done, and adds those for which
// it succeeds.
func (n *Node) requestMembers(ctx context.Context, topic string, payload []byte, done *sync.Map) error {
	var mu sync.Mutex
	failed := map[string]error{}
	var wg sync.WaitGroup

	// Unlike Alive, Members includes the members that are about to be alive.
	for _, m := range n.Members() {
		switch m.State {
		case FateFailed:
			// Queue the message, so that it is among the first that the member gets when it
			// returns.
			_ = n.TryPost(m.ID, topic, payload)
			continue
		case FateLeft, FateDead:
			continue
		}
		if _, ok := done.Load(m.ID); ok || m.ID == n.ID() {
			continue
		}

		wg.Go(func() {
			if err := n.requestMember(ctx, m.ID, topic, payload); err == nil {
				done.Store(m.ID, true)
			} else if err != errMemberAbsent {
				mu.Lock()
				failed[m.ID] = err
				mu.Unlock()
			}
		})
	}

	wg.Wait()
	for _, err := range failed {
		if errors.Is(err, ErrClosed) {
			return err
		}
	}
	if len(failed) > 0 {
		return &PeersError{Failed: failed}
	}
	return nil
}

// requestMember sends a request to one member and waits until it is handled. It also returns
// nil if the member has no handler.
func (n *Node) requestMember(ctx context.Context, id, topic string, payload []byte) error {
	changed := make(chan struct{}, 1)
	defer n.Notify(changed)()

	for {
		err := n.requestUnlessFailed(ctx, id, topic, payload)
		if !errors.Is(err, ErrNoMember) {
			return err
		}

		// A member's death fails the request before it renews the verdict that AwaitExclusive
		// reads. Both happen under the roster's lock, for which this call waits.
		if !membership.Present(n.roster.state(id)) {
			return errMemberAbsent
		}

		// The session has ended, usually because the member took this node for dead, and has lost
		// the request. A change follows when the member sends its Info on the next link, or fails.
		select {
		case <-changed:
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-n.run.ended:
			return ErrClosed
		}
	}
}

// requestUnlessFailed makes one attempt of requestMember.
func (n *Node) requestUnlessFailed(ctx context.Context, id, topic string, payload []byte) error {
	// The request must not wait for a member that is declared failed, so it watches the view. The
	// first signal covers a failure before the call of Notify.
	changed := make(chan struct{}, 1)
	changed <- struct{}{}
	defer n.Notify(changed)()

	requestCtx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	done := make(chan error, 1)
	var wg sync.WaitGroup
	wg.Go(func() {
		_, err := n.Request(requestCtx, id, topic, payload)
		done <- err
	})
	defer wg.Wait()

	for {
		select {
		case err := <-done:
			switch {
			case err == nil, errors.Is(err, ErrNoHandler):
				return nil
			case n.Fate(id) == FateFailed:
				return errMemberAbsent // it empties its cache when it returns
			}
			return err
		case <-changed:
			if n.Fate(id) == FateFailed {
				cancel(nil) // a request that was queued is still delivered
				return errMemberAbsent
			}
		}
	}
}
