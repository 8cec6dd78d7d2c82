package cache

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"

	"github.com/nines-go/nines/cluster"
	"github.com/nines-go/nines/cluster/internal/settled"
	"github.com/nines-go/nines/internal/serving"
)

// view makes the two decisions that depend on the state of the cluster: whether this node may serve
// from its cache, and which members must acknowledge an invalidation. They belong together, because
// a member that is not waited for must not serve from its cache.
type view struct {
	node    *cluster.Node
	arbiter serving.Arbiter
	topic   string
	changed chan struct{} // receives when the Node's view changes

	updating atomic.Bool   // a goroutine is in update
	usable   atomic.Bool   // a copy of last.usable()
	lost     atomic.Uint64 // a copy of last.losses
	epoch    atomic.Uint64 // a copy of last.epoch
	last     viewState     // only update uses it
}

// viewState is what the cache's contents depend on. Any change of it empties the cache.
type viewState struct {
	settled bool   // the Node has joined and has not stopped
	pause   string // the value of the tag TagPaused
	pauses  int64  // reveals a pause that began and ended between two updates
	losses  uint64
	epoch   uint64 // see serving.Arbiter.Authority
}

func (s viewState) usable() bool { return s.settled && s.pause == "" }

// losses returns a counter that increases when an invalidation may not have reached this node. A
// member may also crash between its commit and its call of Invalidate.
func (v *view) losses() uint64 { return v.node.Absences() + v.arbiter.Crashes() }

// current reports whether the result of the last update still holds. It does not wait for update.
func (v *view) current(epoch uint64) bool {
	// The Node checks the clock in Tag, so a process that has just resumed notices its pause before
	// it serves an entry.
	if v.node.Tag(v.node.ID(), cluster.TagPaused) != "" {
		return false
	}
	if len(v.changed) != 0 || v.losses() != v.lost.Load() || epoch != v.epoch.Load() {
		return false
	}

	// updating is read last. update sets it before it changes the other conditions, so a caller
	// that passes all of them runs after the cache has been emptied.
	return !v.updating.Load()
}

// update reads the Node's state, and calls flush if this node may have missed an invalidation or
// the cache has become usable or unusable. Calls must not overlap.
func (v *view) update(flush func()) {
	v.updating.Store(true)
	defer v.updating.Store(false)

	n := v.node
	state := v.last
	select {
	case <-v.changed:
		state.settled = n.Alive() != nil
		state.pauses = n.Stats().Pauses
	default:
	}
	state.pause = n.Tag(n.ID(), cluster.TagPaused)
	state.losses = v.losses()
	state.epoch, _ = v.arbiter.Authority()

	if state != v.last {
		v.usable.Store(false) // in case flush panics
		flush()
	}

	v.last = state
	v.lost.Store(state.losses)
	v.epoch.Store(state.epoch)
	v.usable.Store(state.usable())
}

// broadcast sends an invalidation to the other members, and waits for those that may serve from
// their caches.
func (v *view) broadcast(ctx context.Context, payload []byte) error {
	if err := settled.Wait(ctx, v.node); err != nil {
		return err
	}

	// AwaitExclusive waits until the members that have failed can no longer be using their caches.
	// It also ends if such a member returns meanwhile, although that one may not have handled the
	// queued message yet. The return changes Absences, so another round sends it a request.
	var done sync.Map
	for {
		absences := v.node.Absences()
		err := v.requestMembers(ctx, payload, &done)
		if err == nil {
			err = v.arbiter.AwaitExclusive(ctx)
		}
		if err != nil || v.node.Absences() == absences {
			return err
		}
	}
}

// errFailed is the result of requestMember for a member that is declared failed.
var errFailed = errors.New("the member has failed")

// requestMembers calls requestMember for the members that are not in done, and adds those for which
// it succeeds.
func (v *view) requestMembers(ctx context.Context, payload []byte, done *sync.Map) error {
	n := v.node
	var mu sync.Mutex
	failed := map[string]error{}
	var wg sync.WaitGroup

	// Unlike Alive, Members includes the members that are about to be alive.
	for _, m := range n.Members() {
		switch m.State {
		case cluster.FateFailed:
			// Queue the message, so that it is among the first that the member gets when it
			// returns.
			_ = n.TryPost(m.ID, v.topic, payload)
			continue
		case cluster.FateLeft, cluster.FateDead:
			continue
		}
		if _, ok := done.Load(m.ID); ok || m.ID == n.ID() {
			continue
		}

		wg.Go(func() {
			if err := v.requestMember(ctx, m.ID, payload); err == nil {
				done.Store(m.ID, true)
			} else if err != errFailed {
				mu.Lock()
				failed[m.ID] = err
				mu.Unlock()
			}
		})
	}

	wg.Wait()
	for _, err := range failed {
		if errors.Is(err, cluster.ErrClosed) {
			return err
		}
	}
	if len(failed) > 0 {
		return &cluster.PeersError{Failed: failed}
	}
	return nil
}

// requestMember sends an invalidation to one member and waits until it is applied. It also returns
// nil if the member has gone or has no such cache.
func (v *view) requestMember(ctx context.Context, id string, payload []byte) error {
	n := v.node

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
		_, err := n.Request(requestCtx, id, v.topic, payload)
		done <- err
	})
	defer wg.Wait()

	for {
		select {
		case err := <-done:
			switch {
			case err == nil, errors.Is(err, cluster.ErrNoMember), errors.Is(err, cluster.ErrNoHandler):
				return nil
			case n.Fate(id) == cluster.FateFailed:
				return errFailed // it empties its cache when it returns
			}
			return err
		case <-changed:
			if n.Fate(id) == cluster.FateFailed {
				cancel(nil) // a request that was queued is still delivered
				return errFailed
			}
		}
	}
}
