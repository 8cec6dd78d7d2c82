package config

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/nines-go/nines/cluster"
)

const (
	pollInterval = 5 * time.Second  // of Run's periodic work
	retryAfter   = 30 * time.Second // until a failed change is tried or tested again
	pullTimeout  = 10 * time.Second
)

// Run catches up with changes saved on other nodes, watches the files if Config.WatchInterval is
// set, and calls the OnChange functions. It returns nil after Shutdown or when ctx ends. It also
// works without a Node.
func (s *Store[T]) Run(ctx context.Context) error {
	ok, err := s.life.Start()
	if err != nil {
		return fmt.Errorf("config: %w", err)
	}
	if !ok {
		return nil
	}
	defer s.life.Finish()
	defer s.close()

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var wg sync.WaitGroup
	wg.Go(func() { s.runOnChange(ctx) })
	if s.cfg.WatchInterval > 0 {
		wg.Go(func() { s.watchFiles(ctx) })
	}
	defer wg.Wait()
	defer cancel() // ends the goroutines before the wait for them

	tick := time.NewTicker(pollInterval)
	defer tick.Stop()
	for {
		select {
		case <-s.wake:
		case <-tick.C:
			s.publishTags() // the cluster keys may have been rotated
			s.retest(ctx)
		case <-s.life.Stopping():
			return nil
		case <-ctx.Done():
			return nil
		}

		if n := s.node.Load(); n != nil {
			s.catchUp(ctx, n)
		}
	}
}

// Shutdown detaches the Store from its Node and waits until Run returns or ctx ends. Afterwards Get
// still works, and Save and Reload return ErrClosed.
func (s *Store[T]) Shutdown(ctx context.Context) error {
	s.close()
	return s.life.Stop(ctx)
}

// close makes the methods return ErrClosed, and detaches the Store from its Node.
func (s *Store[T]) close() {
	s.endOnce.Do(func() {
		close(s.ended)
		s.mu.Lock()
		detach := s.detach
		s.mu.Unlock()
		for _, stop := range detach {
			stop()
		}
	})
}

// runOnChange calls the OnChange functions after each change, until ctx ends.
func (s *Store[T]) runOnChange(ctx context.Context) {
	for {
		now := s.current.Load()
		s.mu.Lock()
		watchers := s.watchers
		s.mu.Unlock()

		for _, w := range watchers {
			if w.last != now { // only this goroutine changes it
				old := w.last
				w.last = now
				w.fn(old.values, now.values)
			}
		}

		select {
		case <-now.next:
		case <-ctx.Done():
			return
		}
	}
}

// newestAfter returns the newest version that a member's tag shows, and that member. from is empty
// if none is newer than own.
func newestAfter(n *cluster.Node, own Version) (best Version, from string) {
	best = own
	for _, id := range n.Alive() {
		if v, _, ok := parseHashTag(n.Tag(id, tagHash)); ok && v.Compare(best) > 0 {
			best = v
			from = id
		}
	}
	return best, from
}

// catchUp fetches and applies the newest version that a member's tag shows, if this node is behind.
// A version that fails is logged once and retried after retryAfter.
func (s *Store[T]) catchUp(ctx context.Context, n *cluster.Node) {
	now := s.current.Load()
	if s.readOnly(now) || n.Alive() == nil {
		return
	}
	best, from := newestAfter(n, now.Version)
	if from == "" {
		return
	}

	s.mu.Lock()
	wait := s.failedVersion == best && time.Now().Before(s.retryAt)
	s.mu.Unlock()
	if wait {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, pullTimeout)
	defer cancel()
	if err := s.pull(ctx, n, from); err != nil {
		s.mu.Lock()
		first := s.failedVersion != best
		s.failedVersion = best
		s.retryAt = time.Now().Add(retryAfter)
		s.mu.Unlock()
		if first && ctx.Err() == nil {
			s.log.Error("cannot apply a newer configuration", "version", best.Number, "from", nameOf(n, from), "error", err)
		}
	}
}
