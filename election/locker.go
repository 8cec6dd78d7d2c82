package election

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/nines-go/nines/election/internal/core"
	"github.com/nines-go/nines/election/internal/lease"
)

// locker runs the session lock that the machine wishes for: one task at a time.
type locker struct {
	l       *loop
	enabled bool // a connection is reserved for the session lock
	wish    core.LockWish
	gen     uint64
	cancel  context.CancelFunc
	done    chan struct{}
	leaves  bool        // the session is of an old pool, and ends when the row does not name it any more
	pooler  atomic.Bool // no locks until the pool is replaced
}

func (k *locker) set(wish core.LockWish) {
	e := k.l.e
	if e.store == nil || !k.enabled {
		return
	}
	gen := lease.Generation(e.cfg.DB)
	if wish == k.wish && gen == k.gen {
		return
	}
	if wish == k.wish && wish.Hold != 0 && k.cancel != nil { // another pool: the new session comes after the old one
		if !k.leaves {
			k.leaves = true
			k.l.step(core.LockLeaves{Term: wish.Hold})
			return
		}
		if k.l.last.Named {
			return
		}
	}
	k.leaves = false
	if k.cancel != nil {
		k.cancel()
	}
	if gen != k.gen {
		k.pooler.Store(false)
		e.mu.Lock()
		e.stats.Pooler = false
		e.mu.Unlock()
	}
	k.wish, k.gen, k.cancel = wish, gen, nil
	if wish == (core.LockWish{}) || k.pooler.Load() {
		return
	}
	ctx, cancel := context.WithCancel(k.l.ctx)
	before, done := k.done, make(chan struct{})
	k.cancel, k.done = cancel, done
	k.l.wg.Go(func() {
		defer close(done)
		if before != nil {
			<-before
		}
		k.task(ctx, wish)
	})
}

func (k *locker) task(ctx context.Context, wish core.LockWish) {
	e := k.l.e
	for ctx.Err() == nil {
		if wish.Hold != 0 {
			taken := false
			err := e.lock.Hold(ctx, wish.Hold, func(session string) {
				taken = true
				e.post(core.LockTaken{Term: wish.Hold, Session: session})
			}, e.wake)
			if ctx.Err() != nil {
				return
			}
			if taken {
				e.post(core.LockLost{Term: wish.Hold})
			}
			e.cfg.Logger.Debug("session lock lost", "election", e.cfg.Name, "error", err)
			if k.off(err) {
				return
			}
		} else if err := e.lock.Wait(ctx, wish.Wait, wish.Session); err == nil {
			e.post(core.Evidence{Term: wish.Wait, Session: wish.Session})
			return
		} else if ctx.Err() != nil || k.off(err) {
			return
		}
		select {
		case <-ctx.Done():
		case <-time.After(e.cfg.TTL / 6):
		}
	}
}

// off ends the use of session locks when there is a pooler.
func (k *locker) off(err error) bool {
	e := k.l.e
	if !errors.Is(err, lease.ErrPooler) {
		if lease.Refused(err) {
			e.lockRefused(err)
		}
		return false
	}
	if !k.pooler.Swap(true) {
		e.cfg.Logger.Info("failover waits for the lease to expire", "election", e.cfg.Name, "reason", err)
		e.mu.Lock()
		e.stats.Pooler = true
		e.mu.Unlock()
	}
	return true
}
