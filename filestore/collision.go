package filestore

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"sync"
)

// collisions finds keys of a Copy's source that are one file in its target, such as "a.JPG" and
// "a.jpg" on a share that ignores case. The second of them replaces the first, so only keys that
// replaced an object need to be remembered.
type collisions struct {
	inFlight sync.Map // from foldKey(key) to a channel that is closed when that key is done

	mu       sync.Mutex
	replaced map[string]string // from foldKey(key) to the last such key that replaced an object
}

// await waits until no other worker is copying a similar key, and holds the others back until
// release is called. Of two concurrent writes, neither would see that it replaces an object.
func (c *collisions) await(key string) (release func()) {
	folded := foldKey(key)
	done := make(chan struct{})

	for {
		other, busy := c.inFlight.LoadOrStore(folded, done)
		if !busy {
			return func() {
				c.inFlight.Delete(folded)
				close(done)
			}
		}
		<-other.(chan struct{})
	}
}

// noteReplaced records that the copy of key has replaced an object of the target.
func (c *collisions) noteReplaced(key string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.replaced == nil {
		c.replaced = map[string]string{}
	}
	c.replaced[foldKey(key)] = key
}

// checkCollisions compares each object that a similar key may have replaced with its source again.
// It runs after the workers have ended.
func (c *copyJob) checkCollisions(ctx context.Context) error {
	if len(c.collisions.replaced) == 0 {
		return nil
	}

	for listed, err := range c.list(ctx) {
		if err != nil {
			return ignoreOmitted(err) // The first listing has reported the omitted files.
		}
		last := c.collisions.replaced[foldKey(listed.Key)]
		if last == "" || last == listed.Key {
			continue
		}

		equal := false
		exists := false
		o, err := c.from.Stat(ctx, listed.Key)
		if err == nil {
			equal, exists, err = c.compare(ctx, o)
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}

		if err == nil && exists && !equal {
			c.failed.Add(1)
			c.fail(fmt.Errorf("%q: %w: the target treats it and %q as one file: rename one of them",
				listed.Key, ErrInvalidKey, last))
		}
	}
	return nil
}
