package cluster

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/nines-go/nines/cluster/internal/membership"
)

// These constants limit the flags.
const (
	maxFlags   = 64
	maxFlagTTL = 7 * 24 * time.Hour
	// tombstoneTTL is how long a flag is kept after it has ended, so that a node that missed the
	// end cannot bring it back.
	tombstoneTTL   = 24 * time.Hour
	maxFlagEntries = 4 * maxFlags
	maxFlagName    = 64
)

// Flag is a cluster-wide named value that expires, such as "maintenance".
type Flag struct {
	Name, Value string
	By          string        // the ID of the node that set it
	Remaining   time.Duration // the time until it expires
}

// SetFlag sets a flag on all members for ttl, which is at most 7 days. Nodes that join later learn
// the flag before they are ready. If two nodes set the same flag concurrently, the same value wins
// everywhere. Names have 1 to 64 bytes and values at most 256, and 64 flags can be set at a time.
//
// SetFlag returns nil when all reachable members know the flag. Otherwise a *PeersError lists those
// that will learn it later.
func (n *Node) SetFlag(ctx context.Context, name, value string, ttl time.Duration) error {
	switch {
	case name == "" || len(name) > maxFlagName:
		return fmt.Errorf("cluster: flag %.128q has a name of %d bytes; use 1 to %d", name, len(name), maxFlagName)
	case len(value) > maxTagBytes:
		return fmt.Errorf("cluster: value of flag %.128q has %d bytes; use at most %d", name, len(value), maxTagBytes)
	case ttl <= 0 || ttl > maxFlagTTL:
		return fmt.Errorf("cluster: flag %.128q has a TTL of %v; use one above 0 and up to %v, or ClearFlag", name, ttl, maxFlagTTL)
	}

	return n.putFlag(ctx, name, value, ttl)
}

// ClearFlag removes a flag on all members. It returns the same errors as SetFlag.
func (n *Node) ClearFlag(ctx context.Context, name string) error {
	if !n.flags.has(name) {
		return nil
	}
	return n.putFlag(ctx, name, "", 0)
}

// putFlag writes a flag and announces it. A ttl of 0 clears the flag.
func (n *Node) putFlag(ctx context.Context, name, value string, ttl time.Duration) error {
	if n.run.hasEnded() {
		return ErrClosed
	}
	if err := n.flags.set(name, value, n.ID(), ttl); err != nil {
		return err
	}

	if n.cfg.Single || !n.run.isRunning() {
		return nil
	}
	return n.announcer.announceAndWait(ctx)
}

// Flag returns the value of a flag and the time until it expires. If the flag is not set, ok is
// false.
func (n *Node) Flag(name string) (value string, remaining time.Duration, ok bool) {
	return n.flags.get(name)
}

// Flags returns the flags that are set, sorted by name.
func (n *Node) Flags() []Flag {
	return n.flags.list()
}

// flagTable holds the cluster-wide flags. Every node has a full copy, and the copies converge
// because merge picks the same winner everywhere. A flag that has expired or was cleared stays as a
// tombstone.
type flagTable struct {
	clock    func() time.Duration // keeps running while the process is paused
	watchers *watchers

	mu    sync.Mutex
	flags map[string]flag // by name, including tombstones
}

// flag is the latest known write of a flag. The higher version wins, and among equal versions the
// writer with the higher ID.
type flag struct {
	value   string
	by      string
	version uint64
	expires time.Duration // a reading of flagTable.clock
}

// set records a write by this node, whose ID is by. A ttl of 0 leaves a tombstone.
func (t *flagTable) set(name, value, by string, ttl time.Duration) error {
	t.mu.Lock()
	now := t.clock()
	old := t.flags[name]
	if live := t.liveLocked(); ttl > 0 && live >= maxFlags && old.expires <= now {
		t.mu.Unlock()
		return fmt.Errorf("cluster: flag %.128q would be the %dth; clear one", name, maxFlags+1)
	}
	t.flags[name] = flag{value: value, by: by, version: old.version + 1, expires: now + ttl}
	t.mu.Unlock()

	t.watchers.notify()
	return nil
}

// has reports whether the table holds a flag or a tombstone with that name.
func (t *flagTable) has(name string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	_, ok := t.flags[name]
	return ok
}

func (t *flagTable) get(name string) (value string, remaining time.Duration, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()

	f := t.flags[name]
	remaining = f.expires - t.clock()
	if f.version == 0 || remaining <= 0 {
		return "", 0, false
	}
	return f.value, remaining, true
}

func (t *flagTable) list() (flags []Flag) {
	t.mu.Lock()
	defer t.mu.Unlock()

	now := t.clock()
	for name, f := range t.flags {
		if f.expires > now {
			flags = append(flags, Flag{Name: name, Value: f.value, By: f.by, Remaining: f.expires - now})
		}
	}

	slices.SortFunc(flags, func(a, b Flag) int { return cmp.Compare(a.Name, b.Name) })
	return flags
}

// liveLocked counts the flags that are set.
func (t *flagTable) liveLocked() (live int) {
	now := t.clock()
	for _, f := range t.flags {
		if f.expires > now {
			live++
		}
	}
	return live
}

// export returns all flags in their wire form, including tombstones.
func (t *flagTable) export() (flags []membership.Flag) {
	t.mu.Lock()
	defer t.mu.Unlock()

	now := t.clock()
	for name, f := range t.flags {
		flags = append(flags, membership.Flag{
			Name:      name,
			Value:     f.value,
			By:        f.by,
			Version:   f.version,
			Remaining: max(0, (f.expires - now).Milliseconds()),
		})
	}
	return flags
}

// merge applies the flags that a peer has sent, and skips invalid ones. It does not notify the
// watchers.
func (t *flagTable) merge(flags []membership.Flag) {
	t.mu.Lock()
	now := t.clock()
	for _, in := range flags {
		if len(in.Name) == 0 || len(in.Name) > maxFlagName || len(in.Value) > maxTagBytes {
			continue
		}

		f := flag{in.Value, in.By, in.Version, now + min(time.Duration(max(in.Remaining, 0))*time.Millisecond, maxFlagTTL)}
		switch old, ok := t.flags[in.Name]; {
		case ok && old.version == f.version && old.by == f.by:
			// Both are copies of one write. Transit only adds time, so the earlier expiry is the
			// more accurate.
			f.expires = min(f.expires, old.expires)
		case ok && cmp.Or(cmp.Compare(old.version, f.version), cmp.Compare(old.by, f.by)) > 0:
			continue
		case !ok && len(t.flags) >= maxFlagEntries:
			continue
		}
		t.flags[in.Name] = f
	}
	t.mu.Unlock()
}

// sweep notifies the watchers if a flag has expired since last, and deletes old tombstones. It
// returns the value of last for the next call.
func (t *flagTable) sweep(last time.Duration) (now time.Duration) {
	t.mu.Lock()
	now = t.clock()
	expired := false
	for name, f := range t.flags {
		expired = expired || (f.expires > last && f.expires <= now)
		if now-f.expires > tombstoneTTL {
			delete(t.flags, name)
		}
	}
	t.mu.Unlock()

	if expired {
		t.watchers.notify()
	}
	return now
}
