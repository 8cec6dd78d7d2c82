package home

import (
	"math"
	"slices"
	"sync/atomic"
	"time"
	"unsafe"
)

// never is later than any time.
const never = time.Duration(math.MaxInt64)

// A memoryClass is a kind of stored state. Classes are evicted in this order.
type memoryClass int

const (
	forRecords memoryClass = iota
	forTopics
	forIDs
	numClasses
)

// usage is the allocated memory of each class in bytes.
type usage [numClasses]int

func (u usage) total() int { return u[forRecords] + u[forTopics] + u[forIDs] }

// add adds v to u if sign is 1, and subtracts it if sign is -1.
func (u *usage) add(v usage, sign int) {
	for c := range u {
		u[c] += sign * v[c]
	}
}

// reservedQuarters is the share of the budget, in quarters, below which a class is not evicted.
var reservedQuarters = [numClasses]int{forRecords: 1, forTopics: 1, forIDs: 2}

// Budget returns the bytes of total that taken leaves, but at least a quarter. taken may be nil.
func Budget(total int, taken *atomic.Int64) int {
	if taken == nil {
		return total
	}
	return int(max(int64(total)-taken.Load(), int64(total/4)))
}

// topicSize returns the memory of a topic without records.
func topicSize(name string) int { return int(unsafe.Sizeof(topicLog{})) + (len(name)+15)&^15 }

// usage returns the memory of the partition's copy and of the rings of its edges.
func (p *partition) usage() usage {
	u := p.edgeUsage
	if c := p.copy; c != nil {
		u.add(c.used, 1)
		u[forTopics] += c.topics.size()
		u[forIDs] += c.ids.size()
		for _, s := range c.sessions {
			u[forIDs] += s.size()
		}
	}
	return u
}

func (n *Node) usage() (u usage) {
	for i := range n.partitions {
		u.add(n.partitions[i].usage(), 1)
	}
	return u
}

// limits returns the size and age up to which a topic keeps records.
func (n *Node) limits(l *topicLog) (size int, age time.Duration) {
	size = n.cfg.RingBytes
	age = n.cfg.RingAge
	if l.keep.Bytes != 0 {
		size = int(min(l.keep.Bytes, MaxRingBytes))
	}
	if l.keep.Millis != 0 {
		age = time.Duration(l.keep.Millis) * time.Millisecond
	}
	return size, age
}

// noteAppend does the accounting for a record that was appended to a ring. A ring may exceed its
// limits until the next sweep, which lets subscribers get through a burst.
func (p *partition) noteAppend(l *topicLog, r *Record, u *usage) {
	size, age := p.node.limits(l)
	l.lastUsed = p.shard.now
	p.shard.grown += sizeOf(r) + topicSize(l.name)
	p.nextExpiry = min(p.nextExpiry, p.shard.now-r.Age+min(age, p.node.cfg.IdleAge))

	if int(l.bytes) > size {
		p.oversized = true
		// A ring far beyond the largest limit is trimmed at once, since l.bytes has only 32 bits.
		if l.bytes > MaxRingBytes+MaxRingBytes/2 {
			p.trimRing(l, u)
		}
	}
}

// trimRing applies a topic's limits and returns when its next record expires.
func (p *partition) trimRing(l *topicLog, u *usage) time.Duration {
	size, age := p.node.limits(l)
	l.trim(size, p.shard.now-age, u)
	if l.count == 0 {
		return never
	}
	return min(l.oldest(), p.shard.now) + age
}

// trimBeforeRead applies the limits that the application has set for a topic, so that a reader
// never gets records beyond them.
func (p *partition) trimBeforeRead(l *topicLog, u *usage) {
	if l.keep != (Retention{}) {
		p.trimRing(l, u)
	}
}

// trimTicks is the number of ticks in which all partitions are swept.
const trimTicks = 64

// trim sweeps some partitions and enforces the budget (R21).
func (n *Node) trim() {
	for range (len(n.partitions) + trimTicks - 1) / trimTicks {
		n.partitions[n.nextTrim].trim()
		n.nextTrim = (n.nextTrim + 1) % len(n.partitions)
	}
	n.evict()
}

// trim drops the partition's expired IDs, records and topics.
func (p *partition) trim() {
	n := p.node
	c := p.copy
	p.publishes.shrink()
	p.window.abandoned.shrink()
	if p.leader != nil {
		p.leader.unacked.shrink()
	}

	if c != nil {
		c.ids.expire(n.now-n.cfg.WindowAge, math.MaxInt)
		c.sessions = slices.DeleteFunc(c.sessions, func(s *session) bool {
			s.entries.shrink()
			return n.now-s.lastUsed > n.cfg.WindowAge
		})
	}

	if p.nextExpiry > n.now && !p.oversized {
		return
	}

	p.nextExpiry = n.now + min(n.cfg.RingAge, n.cfg.IdleAge)
	p.oversized = false
	p.eachRing(func(l *topicLog, u *usage) { p.nextExpiry = min(p.nextExpiry, p.trimRing(l, u)) })
	if oldest := p.forgetIdle(n.now-n.cfg.IdleAge, false); oldest != never {
		p.nextExpiry = min(p.nextExpiry, oldest+n.cfg.IdleAge)
	}
}

// eachRing calls fn for the rings of the partition's copy and of its subscriptions.
func (p *partition) eachRing(fn func(*topicLog, *usage)) {
	for _, e := range p.edges {
		if e.log != nil {
			fn(e.log, &p.edgeUsage)
		}
	}
	if c := p.copy; c != nil {
		for _, l := range c.topics.all {
			fn(l, &c.used)
		}
	}
}

// forgetIdle forgets the topics without subscribers that were last used before a time. Unless
// evict is set, it keeps those whose retention is longer. It returns the oldest remaining time.
func (p *partition) forgetIdle(before time.Duration, evict bool) time.Duration {
	c := p.copy
	oldest := never
	if c == nil || (p.role != leading && p.role != idle) {
		return oldest
	}

	c.topics.remove(func(l *topicLog) bool {
		if l.lastUsed >= before && l.lastUsed >= oldest {
			return false // It stays, and cannot change the result.
		}

		hasOwnRetention := l.count > 0 && l.keep.Millis != 0
		if l.uncommitted > 0 || (hasOwnRetention && !evict) {
			return false
		}
		if p.leader != nil && p.leader.edges[l.name] != nil {
			return false
		}

		if l.lastUsed >= before {
			oldest = l.lastUsed
			return false
		}
		c.forget(l)
		return true
	})
	return oldest
}

// A sweep evicts the oldest state of a class. It visits the partitions in rotation and drops state
// that is older than its horizon, which advances after each round. The state therefore needs no
// ordering by age.
type sweep struct {
	next        int // the next partition to visit
	horizon     time.Duration
	oldest      time.Duration // the time of the oldest state that this round has kept
	pausedUntil time.Duration // set after a round that found nothing to evict
}

// Evict enforces Config.NodeBytes now, as every Tick does.
func (n *Node) Evict(now time.Duration) {
	n.advanceClock(now)
	n.evict()
}

// maxVisits is the number of topics that one call of evict visits while the node is within its
// budget. Eviction starts a little below the budget, so that the work is normally spread over many
// ticks.
const maxVisits = 16 << 10

// evict frees memory until the node uses at most 15/16 of its Budget, as far as the classes
// allow. Within the budget it stops after maxVisits topics, and the next call continues.
func (n *Node) evict() {
	for i := range n.shards {
		n.shards[i].grown = 0
	}

	u := n.usage()
	budget := Budget(n.cfg.NodeBytes, n.cfg.Taken)
	target := budget - budget/16
	n.nearBudget = u.total() > target
	if !n.nearBudget {
		return
	}

	visits := 0
	more := func() bool { return u.total() > budget || (u.total() > target && visits < maxVisits) }

	// change runs fn, and accounts for the topics that it visits and the memory that it frees.
	change := func(p *partition, fn func()) {
		visits += len(p.edges)
		if p.copy != nil {
			visits += len(p.copy.topics.all)
		}
		u.add(p.usage(), -1)
		fn()
		u.add(p.usage(), 1)
	}

	// Rings that exceed their own limits go first.
	for i := 0; i < len(n.partitions) && more(); i++ {
		if p := &n.partitions[i]; p.oversized {
			change(p, p.trim)
		}
	}

	// Then each class loses its oldest state, down to its reserved share.
	for c := range numClasses {
		s := &n.sweeps[c]
		for s.pausedUntil <= n.now && more() && u[c] > budget/4*reservedQuarters[c] {
			if s.next == 0 {
				s.oldest = never
			}
			p := &n.partitions[s.next]
			need := u.total() - target
			change(p, func() { s.oldest = min(s.oldest, p.evict(c, s.horizon, need)) })
			s.next = (s.next + 1) % len(n.partitions)
			if s.next != 0 {
				continue
			}

			// A round is complete. The horizon moves a quarter of the way from the oldest state to
			// now.
			if s.oldest == never {
				s.pausedUntil = n.now + n.cfg.Retry
			} else {
				s.horizon = s.oldest + max(0, n.now-s.oldest)/4 + 1
			}
		}
	}
}

// evict drops the partition's state of a class that is older than a time, and returns the time of
// the oldest that is left. need is the number of bytes that the node must free.
func (p *partition) evict(c memoryClass, before time.Duration, need int) time.Duration {
	oldest := never
	switch {
	case c == forRecords:
		p.eachRing(func(l *topicLog, u *usage) {
			if l.oldest() < before {
				l.trim(math.MaxInt, before, u)
			}
			oldest = min(oldest, l.oldest())
		})
	case c == forTopics:
		oldest = p.forgetIdle(before, true)
	case p.copy != nil:
		w := &p.copy.ids
		// IDs that have expired anyway do not count as evicted.
		w.expire(p.node.now-p.node.cfg.WindowAge, math.MaxInt)
		p.shard.stats.EvictedIDs += uint64(w.expire(before, need))
		oldest = w.oldest()
	}
	return oldest
}
