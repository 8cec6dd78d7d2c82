package cache

import (
	"github.com/nines-go/nines/cluster"
)

// current takes in what the Node has learnt, before anything that is kept may be shown, and reports whether the cache may be used.
func (c *Cache[V]) current() bool {
	n := c.cfg.Node
	pause := n.Tag(n.ID(), cluster.TagPaused) // the Node looks at the clock for it: a process that was stopped knows before it shows anything
	// looking is set before changed is drained, so whoever sees neither comes after the drop.
	if len(c.changed) > 0 || c.looking.Load() || pause != "" || n.Absences() != c.absences.Load() {
		c.look(pause)
	}
	return pause == "" && c.usable.Load()
}

// look empties the cache if this node may have missed an invalidation.
func (c *Cache[V]) look(pause string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if pause != "" && pause != c.pause {
		c.pause = pause
		c.dropLocked()
	}
	c.looking.Store(true)
	defer c.looking.Store(false)
	n := c.cfg.Node
	if absences := n.Absences(); absences != c.absences.Load() {
		c.dropLocked()
		c.absences.Store(absences)
	}
	select {
	case <-c.changed:
	default:
		return
	}
	usable := !c.closed && n.Alive() != nil
	// The count also reveals a pause that ended before this call.
	if pauses := n.Stats().Pauses; pauses != c.pauses || usable != c.usable.Load() {
		c.pauses = pauses
		c.dropLocked()
	}
	c.usable.Store(usable)
}
