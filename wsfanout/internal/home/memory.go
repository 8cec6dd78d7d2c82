package home

import (
	"math"
	"slices"
	"time"
	"unsafe"
)

// never is later than any time.
const never = time.Duration(math.MaxInt64)

// A class is a kind of stored state. Classes are evicted in this order.
type class int

const (
	forRecords class = iota
	forTopics
	forIDs
	classes
)

// usage is the allocated memory of each class in bytes.
type usage [classes]int

func (u usage) total() int { return u[forRecords] + u[forTopics] + u[forIDs] }

func (u *usage) add(v usage, sign int) {
	for c := range u {
		u[c] += sign * v[c]
	}
}

// reserved is the number of quarters of the budget below which a class is not evicted.
var reserved = [classes]int{forRecords: 1, forTopics: 1, forIDs: 2}

// topicSize returns the memory of a topic without records.
func topicSize(name string) int { return int(unsafe.Sizeof(topicLog{})) + (len(name)+15)&^15 }

func (p *part) usage() usage {
	u := p.edgeUsed
	if c := p.cp; c != nil {
		u.add(c.used, 1)
		u[forTopics] += c.topics.size()
		u[forIDs] += c.window.size()
		for _, s := range c.sessions {
			u[forIDs] += s.size()
		}
	}
	return u
}

func (n *Node) usage() (u usage) {
	for i := range n.parts {
		u.add(n.parts[i].usage(), 1)
	}
	return u
}

// limits returns the size and age up to which a topic keeps records.
func (n *Node) limits(l *topicLog) (size int, age time.Duration) {
	size, age = n.cfg.RingBytes, n.cfg.RingAge
	if l.keep.Bytes != 0 {
		size = int(min(l.keep.Bytes, MaxRingBytes))
	}
	if l.keep.Millis != 0 {
		age = time.Duration(l.keep.Millis) * time.Millisecond
	}
	return size, age
}

// stored notes that a record was appended to a ring. A ring may exceed its limits until the next
// sweep, which lets subscribers get through a burst.
func (p *part) stored(l *topicLog, r *Record, u *usage) {
	size, age := p.n.limits(l)
	l.touched = p.s.now
	p.s.grown += sizeOf(r) + topicSize(l.name)
	p.due = min(p.due, p.s.now-r.Age+min(age, p.n.cfg.IdleAge))
	if int(l.bytes) > size {
		p.oversized = true
		if l.bytes > MaxRingBytes+MaxRingBytes/2 {
			p.trimRing(l, u)
		}
	}
}

// trimRing applies a topic's limits and returns when its next record expires.
func (p *part) trimRing(l *topicLog, u *usage) time.Duration {
	size, age := p.n.limits(l)
	l.trim(size, p.s.now-age, u)
	if l.count == 0 {
		return never
	}
	return min(l.oldest(), p.s.now) + age
}

// trimExactly applies limits that the application has set, before records are read from a ring.
func (p *part) trimExactly(l *topicLog, u *usage) {
	if l.keep != (Retention{}) {
		p.trimRing(l, u)
	}
}

// trimSlices is the number of ticks in which all partitions are swept.
const trimSlices = 64

// trim sweeps some partitions and enforces the budget (R21).
func (n *Node) trim() {
	for range (len(n.parts) + trimSlices - 1) / trimSlices {
		n.parts[n.nextTrim].trim()
		n.nextTrim = (n.nextTrim + 1) % len(n.parts)
	}
	n.evict()
}

// trim drops the partition's expired IDs, records and topics.
func (p *part) trim() {
	n, c := p.n, p.cp
	p.pubs.shrink()
	if p.lead != nil {
		p.lead.unacked.shrink()
	}
	if c != nil {
		c.window.expire(n.now-n.cfg.WindowAge, math.MaxInt)
		c.sessions = slices.DeleteFunc(c.sessions, func(s *session) bool {
			s.entries.shrink()
			return n.now-s.touched > n.cfg.WindowAge
		})
	}
	if p.due > n.now && !p.oversized {
		return
	}
	p.due, p.oversized = n.now+min(n.cfg.RingAge, n.cfg.IdleAge), false
	p.eachRing(func(l *topicLog, u *usage) { p.due = min(p.due, p.trimRing(l, u)) })
	if oldest := p.forgetIdle(n.now-n.cfg.IdleAge, false); oldest != never {
		p.due = min(p.due, oldest+n.cfg.IdleAge)
	}
}

// eachRing calls fn for the rings of the partition's copy and of its subscriptions.
func (p *part) eachRing(fn func(*topicLog, *usage)) {
	for _, e := range p.edges {
		if e.log != nil {
			fn(e.log, &p.edgeUsed)
		}
	}
	if c := p.cp; c != nil {
		for _, l := range c.topics.all {
			fn(l, &c.used)
		}
	}
}

// forgetIdle forgets the topics without subscribers that were last used before a time. Unless
// evict is set, it keeps those whose retention is longer. It returns the oldest remaining time.
func (p *part) forgetIdle(before time.Duration, evict bool) time.Duration {
	c, oldest := p.cp, never
	if c == nil || p.role != leading && p.role != idle {
		return oldest
	}
	c.topics.remove(func(l *topicLog) bool {
		if l.touched >= before && l.touched >= oldest || l.uncommitted > 0 || l.count > 0 && l.keep.Millis != 0 && !evict ||
			p.lead != nil && p.lead.interest[l.name] != nil {
			return false
		}
		if l.touched >= before {
			oldest = l.touched
			return false
		}
		c.forget(l)
		return true
	})
	return oldest
}

// A sweep evicts the oldest state of a class. It visits the partitions in turn and drops what is
// older than its horizon, which advances after each round. That needs no ordering of the state.
type sweep struct {
	next    int // partition
	horizon time.Duration
	oldest  time.Duration // of what the round has left
	rest    time.Duration // until when it pauses, because nothing could be evicted
}

// Evict enforces Config.NodeBytes now, as every Tick does.
func (n *Node) Evict(now time.Duration) {
	n.begin(now)
	n.evict()
}

// maxVisits is the number of topics that one call of evict looks at while the budget is kept. It
// starts a little below the budget, so that the work is normally spread over many ticks.
const maxVisits = 16 << 10

func (n *Node) evict() {
	for i := range n.shards {
		n.shards[i].grown = 0
	}
	u := n.usage()
	target := n.cfg.NodeBytes - n.cfg.NodeBytes/16
	if n.full = u.total() > target; !n.full {
		return
	}
	visits := 0
	more := func() bool { return u.total() > n.cfg.NodeBytes || u.total() > target && visits < maxVisits }
	change := func(p *part, fn func()) {
		if visits += len(p.edges); p.cp != nil {
			visits += len(p.cp.topics.all)
		}
		u.add(p.usage(), -1)
		fn()
		u.add(p.usage(), 1)
	}
	for i := 0; i < len(n.parts) && more(); i++ {
		if p := &n.parts[i]; p.oversized {
			change(p, p.trim)
		}
	}
	for c := range classes {
		s := &n.sweeps[c]
		for s.rest <= n.now && more() && u[c] > n.cfg.NodeBytes/4*reserved[c] {
			if s.next == 0 {
				s.oldest = never
			}
			p, need := &n.parts[s.next], u.total()-target
			change(p, func() { s.oldest = min(s.oldest, p.evict(c, s.horizon, need)) })
			if s.next = (s.next + 1) % len(n.parts); s.next != 0 {
				continue
			}
			if s.oldest == never {
				s.rest = n.now + n.cfg.Retry
			} else {
				s.horizon = s.oldest + max(0, n.now-s.oldest)/4 + 1
			}
		}
	}
}

// evict drops the partition's state of a class that is older than a time, and returns the time of
// the oldest that is left. need is how many bytes the node lacks.
func (p *part) evict(c class, before time.Duration, need int) time.Duration {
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
	case p.cp != nil:
		w := &p.cp.window
		w.expire(p.n.now-p.n.cfg.WindowAge, math.MaxInt)
		p.s.stats.EvictedIDs += uint64(w.expire(before, need))
		oldest = w.oldest()
	}
	return oldest
}
