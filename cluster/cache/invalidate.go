package cache

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"sync"

	"github.com/nines-go/nines/cluster"
)

// order is what travels: a byte that says which, and of keys each behind its length. They are bytes, such as hashes; a text form would change
// those that are not UTF-8, and take out nothing.
type order struct {
	keys []string
	all  bool
}

const (
	orderKeys = 1
	orderAll  = 2
)

func (o order) encode() []byte {
	if o.all {
		return []byte{orderAll}
	}
	b := []byte{orderKeys}
	for _, key := range o.keys {
		b = append(binary.AppendUvarint(b, uint64(len(key))), key...)
	}
	return b
}

// decodeOrder takes what it does not understand, which is of a later version, for an order to drop all: rather too much than too little.
func decodeOrder(b []byte) (o order) {
	if len(b) == 0 || b[0] != orderKeys {
		return order{all: true}
	}
	for b = b[1:]; len(b) > 0; {
		size, n := binary.Uvarint(b)
		if n <= 0 || size > uint64(len(b)-n) {
			return order{all: true}
		}
		end := n + int(size)
		o.keys, b = append(o.keys, string(b[n:end])), b[end:]
	}
	return o
}

// handle applies an order of another node. The sender's Invalidate returns after it, and whatever the sender posts later is handled after it.
func (c *Cache[V]) handle(_ context.Context, _ string, payload []byte) ([]byte, error) {
	c.apply(decodeOrder(payload))
	return nil, nil
}

func (c *Cache[V]) apply(o order) {
	if o.all {
		c.drop()
		return
	}
	c.remove(o.keys)
}

// Invalidate removes keys from the cache on every node. Call it after committing a change, and
// announce the change after it returns.
//
// It waits until this node has joined and every member has applied it, left, died or been declared
// failed. A member that missed it empties its cache when it returns. If ctx ends first, a
// *cluster.PeersError names the members that had not responded. Calling it again is safe.
func (c *Cache[V]) Invalidate(ctx context.Context, keys ...string) error {
	if len(keys) == 0 {
		return nil
	}
	return c.everywhere(ctx, order{keys: keys})
}

// InvalidateAll is like Invalidate, but removes every entry.
func (c *Cache[V]) InvalidateAll(ctx context.Context) error {
	return c.everywhere(ctx, order{all: true})
}

func (c *Cache[V]) everywhere(ctx context.Context, o order) error {
	if err := c.Check(ctx); err != nil {
		return err
	}
	payload := o.encode()
	c.apply(o)
	if err := c.settled(ctx); err != nil {
		return fmt.Errorf("cache: invalidate in %q: %w", c.cfg.Name, err)
	}
	n := c.cfg.Node
	var mu sync.Mutex
	failed := map[string]error{}
	var wg sync.WaitGroup
	for _, m := range n.Members() { // Alive, and those that are about to be in it
		switch m.State {
		case cluster.FateFailed:
			_ = n.TryPost(m.ID, c.topic, payload) // so that it comes with the first bytes after its return
			continue
		case cluster.FateLeft, cluster.FateDead:
			continue
		}
		if m.ID == n.ID() {
			continue
		}
		wg.Go(func() {
			if err := c.ask(ctx, m.ID, payload); err != nil {
				mu.Lock()
				failed[m.ID] = err
				mu.Unlock()
			}
		})
	}
	wg.Wait()
	for _, err := range failed {
		if errors.Is(err, cluster.ErrClosed) {
			return fmt.Errorf("cache: invalidate in %q: %w", c.cfg.Name, err)
		}
	}
	if len(failed) > 0 {
		return &cluster.PeersError{Failed: failed}
	}
	return nil
}

// settled waits until the Node knows who is here.
func (c *Cache[V]) settled(ctx context.Context) error {
	n := c.cfg.Node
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

// ask has a member apply an order, and returns nil too when it need not any more.
func (c *Cache[V]) ask(ctx context.Context, id string, payload []byte) error {
	n := c.cfg.Node
	changed := make(chan struct{}, 1)
	changed <- struct{}{} // it may have failed since it was chosen
	defer n.Notify(changed)()
	asking, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	done := make(chan error, 1)
	var wg sync.WaitGroup
	wg.Go(func() {
		_, err := n.Request(asking, id, c.topic, payload)
		done <- err
	})
	defer wg.Wait()
	for {
		select {
		case err := <-done:
			switch {
			case err == nil, errors.Is(err, cluster.ErrNoMember), errors.Is(err, cluster.ErrNoHandler), n.Fate(id) == cluster.FateFailed:
				return nil // it has applied it, is gone, has no such cache, or will drop all
			}
			return err
		case <-changed:
			if n.Fate(id) == cluster.FateFailed {
				cancel(nil) // what was sent stays on its way
				return nil
			}
		}
	}
}
