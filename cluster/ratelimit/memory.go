package ratelimit

import (
	"sync"
	"time"
)

const (
	minBatched   = 500 // the smallest Max whose tokens are taken in batches
	batchesInMax = 50  // a batch is at most this fraction of Max

	firstRecheck = 50 * time.Millisecond // after a refusal that pending tokens may undo
)

// memory is what a node knows about its keys. It does no I/O, and is safe for concurrent use. Its
// times are readings of the monotonic clock, as durations since start.
type memory struct {
	start   time.Time
	maxKeys int

	mu      sync.Mutex
	entries map[rule]*entry
}

// An entry is the state of one rule.
type entry struct {
	// The node's own count is a limit of its own, and the only one during an outage. Its window
	// follows the shared one, unless it began during an outage.
	used   int64
	ownEnd time.Duration

	sharedEnd    time.Duration // end of the window in the database; see grant.left
	tokens       int64         // left from the last batch; valid until sharedEnd
	refusedUntil time.Duration // the database has no tokens before this time
	recheck      time.Duration // the last delay before asking again about pending tokens

	batch, spent int64         // size of the last request, and the tokens used since
	requested    time.Duration // time of the last request
	inFlight     chan struct{} // closed when the current request ends; nil if there is none
}

type source int

const (
	fromDatabase source = iota + 1
	fromNode            // during an outage
)

// A token is the permission for one call.
type token struct {
	source            source
	rule              rule
	entry             *entry
	ownEnd, sharedEnd time.Duration // identify the windows in which it counts
	stamp             int64         // identifies the token of a sliding rule
}

// A decision is one of four: a token; a refusal for the time wait; an order to request batch tokens
// for entry and then call record or abandon; or an order to decide again after inFlight.
type decision struct {
	token    token
	wait     time.Duration
	entry    *entry
	batch    int64
	inFlight <-chan struct{}
}

func newMemory(maxKeys int) *memory {
	return &memory{start: time.Now(), maxKeys: maxKeys, entries: map[rule]*entry{}}
}

func (m *memory) now() time.Duration { return time.Since(m.start) }

// decide decides on one call as far as it can without the database. A pending token never comes
// from a batch. It calls usable only if it needs the database.
func (m *memory) decide(r rule, pending bool, usable func() bool) decision {
	m.mu.Lock()
	defer m.mu.Unlock()
	now, e := m.now(), m.entries[r]
	if e == nil {
		if len(m.entries) >= m.maxKeys {
			m.evictLocked(now)
		}
		e = &entry{}
		m.entries[r] = e
	}
	switch wait := e.refusal(r, now); {
	case wait > 0:
		return decision{wait: wait}
	case !pending && e.tokens > 0 && now < e.sharedEnd:
		e.tokens--
		return decision{token: e.spend(r, now, fromDatabase)}
	case !usable():
		return decision{token: e.spend(r, now, fromNode)}
	case e.inFlight != nil:
		return decision{inFlight: e.inFlight}
	}
	e.inFlight = make(chan struct{})
	if pending {
		return decision{entry: e, batch: 1}
	}
	e.batch, e.spent, e.requested = e.nextBatch(r, now), 0, now
	return decision{entry: e, batch: e.batch}
}

// refusal returns how long the rule is known to refuse calls, or 0.
func (e *entry) refusal(r rule, now time.Duration) (wait time.Duration) {
	if now < e.ownEnd && e.used >= r.max {
		wait = e.ownEnd - now
	}
	if now < e.refusedUntil && e.tokens == 0 {
		wait = max(wait, e.sharedEnd-now)
	}
	return wait
}

// spend counts a call in the node's own window.
func (e *entry) spend(r rule, now time.Duration, from source) token {
	if now >= e.ownEnd {
		e.used, e.ownEnd = 0, e.sharedEnd
		if now >= e.sharedEnd {
			e.ownEnd = now + r.interval
		}
	}
	e.used++
	e.spent++
	return token{source: from, rule: r, entry: e, ownEnd: e.ownEnd, sharedEnd: e.sharedEnd}
}

// nextBatch returns about as many tokens as the node uses in a second, so that a node with little
// traffic does not hold tokens that others need. The first batch is what the rule allows in 20 ms.
func (e *entry) nextBatch(r rule, now time.Duration) int64 {
	if r.max < minBatched {
		return 1
	}
	want := float64(r.max) * float64(20*time.Millisecond) / float64(r.interval)
	if e.batch > 0 {
		want = min(float64(e.spent)/max(now-e.requested, 1).Seconds(), float64(4*e.batch))
	}
	return min(int64(min(max(want+0.5, 1), maxGrant)), r.max/batchesInMax)
}

// record ends a request and decides on the call that made it. If the database has not responded,
// the node decides alone.
func (m *memory) record(e *entry, r rule, g grant, responded bool) decision {
	m.mu.Lock()
	defer m.mu.Unlock()
	e.endRequest()
	now, from := m.now(), fromNode
	if responded {
		if now >= e.sharedEnd {
			e.tokens, e.recheck = 0, 0
		}
		from, e.sharedEnd = fromDatabase, now+g.left
		e.tokens += g.tokens
		if g.tokens == 0 {
			e.refusedUntil = e.sharedEnd
			if g.pending {
				e.recheck = max(2*e.recheck, firstRecheck)
				e.refusedUntil = min(now+e.recheck, e.sharedEnd)
			}
			return decision{wait: g.left}
		}
		e.tokens--
		e.recheck = 0
	}
	if wait := e.refusal(r, now); wait > 0 && !responded {
		return decision{wait: wait}
	}
	t := e.spend(r, now, from)
	t.stamp = g.stamp
	return decision{token: t}
}

// abandon ends a request that was not sent.
func (m *memory) abandon(e *entry) {
	m.mu.Lock()
	defer m.mu.Unlock()
	e.endRequest()
}

func (e *entry) endRequest() {
	close(e.inFlight)
	e.inFlight = nil
}

// giveBack uncounts a token. With reuse, the database still counts it, and the next call gets it.
func (m *memory) giveBack(t token, reuse bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	e := t.entry
	if e.ownEnd == t.ownEnd {
		if e.used--; e.used == 0 {
			e.ownEnd = 0 // the window begins with the first call that counts
		}
	}
	if t.source == fromDatabase {
		e.refusedUntil = 0
		if reuse && e.sharedEnd == t.sharedEnd {
			e.tokens++
		}
	}
}

// refusal returns how long any of the rules is known to refuse calls, or 0.
func (m *memory) refusal(rules []rule) (wait time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	now := m.now()
	for _, r := range rules {
		if e := m.entries[r]; e != nil {
			wait = max(wait, e.refusal(r, now))
		}
	}
	return wait
}

// evictLocked forgets the least valuable of a few random keys. A flood of new keys thus does not
// displace those that are refused or close to it.
func (m *memory) evictLocked(now time.Duration) {
	var victim rule
	least, seen := 2.0, 0
	for r, e := range m.entries {
		value := float64(e.used) / float64(r.max)
		if e.ended(now) {
			value = 0
		} else if e.inFlight != nil || e.tokens > 0 || now < e.refusedUntil || value > 1 {
			value = 1
		}
		if value < least {
			victim, least = r, value
		}
		if seen++; seen == 8 || least == 0 {
			break
		}
	}
	delete(m.entries, victim)
}

func (e *entry) ended(now time.Duration) bool {
	return e.inFlight == nil && now >= max(e.ownEnd, e.sharedEnd)
}

// prune forgets the keys whose windows have ended.
func (m *memory) prune() {
	m.mu.Lock()
	defer m.mu.Unlock()
	now := m.now()
	for r, e := range m.entries {
		if e.ended(now) {
			delete(m.entries, r)
		}
	}
}

func (m *memory) len() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return len(m.entries)
}
