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

// An entry is the state of one rule. For a bucket, pending counts the tokens that are being requested,
// and requested is the time of the last response; see bucket.go.
type entry struct {
	// The node's own count is a limit of its own, and the only one during an outage. Its window
	// follows the shared one, unless it began during an outage.
	used    int64
	pending int64 // the part of used that may be returned
	ownEnd  time.Duration

	sharedEnd    time.Duration // end of the window in the database; see grant.left
	tokens       int64         // left from the last batch; valid until sharedEnd
	refusedUntil time.Duration // the database lacks refusedCost tokens before this time
	refusedCost  int64
	resets       uint64        // no reset up to this resetWatcher.seen has outdated the entry
	recheck      time.Duration // the last delay before querying again about pending tokens

	batch, spent int64         // size of the last request, and the tokens used since
	requested    time.Duration // time of the last request
	inFlight     chan struct{} // closed when the current request ends; nil if there is none
	overlaps     bool          // a bucket has had requests in flight ever since its last response
}

// A source says who has counted a token.
type source int

const (
	fromDatabase source = iota + 1
	fromNode            // during an outage
)

// A token is the permission for one call.
type token struct {
	call
	source            source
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
// from a batch. decide calls usable only if it needs the database.
//
// resets is the current value of resetWatcher.seen. A refusal that is older than that may have been
// ended by a Reset, so it holds only during an outage.
func (m *memory) decide(c call, resets uint64, usable func() bool) decision {
	m.mu.Lock()
	defer m.mu.Unlock()

	now := m.now()
	e := m.entries[c.rule]
	if e == nil {
		if len(m.entries) >= m.maxKeys {
			m.evictLocked(now)
		}
		e = &entry{resets: resets}
		m.entries[c.rule] = e
	}
	if c.isBucket() {
		return e.decideBucket(c, now, resets, usable)
	}

	switch wait := e.refusal(c, now); {
	case wait > 0 && e.resets >= resets:
		return decision{wait: wait}
	case wait == 0 && !c.pending && e.tokens >= c.cost && now < e.sharedEnd:
		e.tokens -= c.cost
		return decision{token: e.spend(c, now, fromDatabase)}
	case !usable():
		return e.decideAlone(c, now)
	case e.inFlight != nil:
		return decision{inFlight: e.inFlight}
	}

	// This call queries the database, and the others for the rule wait for it.
	e.inFlight = make(chan struct{})
	if c.pending {
		return decision{entry: e, batch: c.cost}
	}

	// The batch is a multiple of the cost.
	e.batch = max(e.nextBatch(c.rule, now)/c.cost, 1) * c.cost
	e.spent = 0
	e.requested = now
	return decision{entry: e, batch: e.batch}
}

// decideAlone decides on a call during an outage.
func (e *entry) decideAlone(c call, now time.Duration) decision {
	if wait := e.refusal(c, now); wait > 0 {
		return decision{wait: wait}
	}
	return decision{token: e.spend(c, now, fromNode)}
}

// refusal returns how long the call is known to be refused, or 0.
func (e *entry) refusal(c call, now time.Duration) (wait time.Duration) {
	if c.isBucket() {
		return e.knownWait(c, now)
	}

	// The node's own count refuses until its window ends, or only briefly if pending tokens may yet
	// be returned.
	if now < e.ownEnd && e.used > c.max-c.cost {
		wait = e.ownEnd - now
		if e.used-e.pending <= c.max-c.cost {
			wait = min(wait, firstRecheck)
		}
	}

	// A refusal by the database also holds for any higher cost, unless the node's batch covers
	// that.
	if now < e.refusedUntil && c.cost >= e.refusedCost && e.tokens < c.cost {
		wait = max(wait, e.refusedUntil-now)
	}
	return wait
}

// spend counts a call in the node's own window.
func (e *entry) spend(c call, now time.Duration, from source) token {
	if now >= e.ownEnd {
		e.used = 0
		e.pending = 0
		e.ownEnd = e.sharedEnd
		if now >= e.sharedEnd {
			e.ownEnd = now + c.interval
		}
	}

	e.used += c.cost
	e.pending += oneIf(c.pending) * c.cost
	e.spent += c.cost
	return token{call: c, source: from, entry: e, ownEnd: e.ownEnd, sharedEnd: e.sharedEnd}
}

// maxBatchGrowth is the largest factor between two batches, so that a short burst does not take the
// tokens for a whole second at its rate.
const maxBatchGrowth = 4

// nextBatch returns about as many tokens as the node uses in a second, so that a node with little
// traffic does not hold tokens that others need. The first batch is what the rule allows in 20 ms.
func (e *entry) nextBatch(r rule, now time.Duration) int64 {
	if r.max < minBatched {
		return 1
	}

	want := float64(r.max) * float64(20*time.Millisecond) / float64(r.interval)
	if e.batch > 0 {
		want = min(float64(e.spent)/max(now-e.requested, 1).Seconds(), float64(maxBatchGrowth*e.batch))
	}
	return min(int64(min(max(want+0.5, 1), maxGrant)), r.max/batchesInMax)
}

// record ends a request and decides on the call that made it. If the database has not responded,
// the node decides alone.
func (m *memory) record(e *entry, c call, g grant, responded bool, resets uint64) decision {
	m.mu.Lock()
	defer m.mu.Unlock()

	e.endRequest(c)
	now := m.now()
	switch {
	case c.isBucket() && responded:
		return e.recordDraw(c, g, now, resets)
	case c.isBucket():
		return e.drawAlone(c, now)
	case !responded:
		return e.decideAlone(c, now)
	}

	if now >= e.sharedEnd {
		e.tokens = 0
		e.recheck = 0
	}
	if e.resets < resets && (g.tokens == 0 || e.refusal(c, now) > 0) {
		// What the node remembers may be from before a reset, so the database's response replaces it.
		e.resets = resets
		e.ownEnd = 0
		e.refusedUntil = 0
	}

	e.sharedEnd = now + g.left
	if g.tokens == 0 {
		e.refusedUntil = e.sharedEnd
		e.refusedCost = c.cost

		// The pending tokens may be returned, so the node queries again at doubling intervals.
		if g.pending {
			e.recheck = max(2*e.recheck, firstRecheck)
			e.refusedUntil = min(now+e.recheck, e.sharedEnd)
		}
		return decision{wait: e.refusedUntil - now}
	}

	e.tokens = e.tokens + g.tokens - c.cost
	e.recheck = 0
	t := e.spend(c, now, fromDatabase)
	t.stamp = g.stamp
	return decision{token: t}
}

// abandon ends a request that was not sent.
func (m *memory) abandon(e *entry, c call) {
	m.mu.Lock()
	defer m.mu.Unlock()
	e.endRequest(c)
}

func (e *entry) endRequest(c call) {
	close(e.inFlight)
	e.inFlight = nil
	if !c.isBucket() {
		return
	}

	e.pending -= c.cost
	if e.pending > 0 {
		e.inFlight = make(chan struct{})
	}
}

// settle ends a token, and uncounts it unless keep is true.
func (m *memory) settle(t token, keep bool) {
	m.mu.Lock()
	defer m.mu.Unlock()

	e := t.entry
	if t.isBucket() {
		if !keep {
			e.sharedEnd -= min(t.price(), max(t.sharedEnd-m.now(), 0))
		}
		return
	}

	if e.ownEnd == t.ownEnd {
		e.pending -= oneIf(t.pending) * t.cost
		e.used -= oneIf(!keep) * t.cost
		if e.used == 0 {
			e.ownEnd = 0 // the window begins with the first call that counts
		}
	}

	// The database has room again, so its last refusal no longer holds.
	if t.source == fromDatabase && !keep {
		e.refusedUntil = 0
	}
}

// giveBack uncounts a token that the database still counts, so that the next call gets it.
func (m *memory) giveBack(t token) {
	m.settle(t, false)

	m.mu.Lock()
	defer m.mu.Unlock()
	if t.source == fromDatabase && t.entry.sharedEnd == t.sharedEnd {
		t.entry.tokens += t.cost
	}
}

// refusal returns how long any of the calls is known to be refused, or 0.
func (m *memory) refusal(calls []call, resets uint64) (wait time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	now := m.now()
	for _, c := range calls {
		if e := m.entries[c.rule]; e != nil && e.resets >= resets {
			wait = max(wait, e.refusal(c, now))
		}
	}
	return wait
}

// own returns this node's own count of a rule with the time until it ends, and the tokens that the
// node holds. A refusal that the node knows of raises the count.
func (m *memory) own(r rule) (u usage, tokens int64) {
	m.mu.Lock()
	defer m.mu.Unlock()

	now := m.now()
	e := m.entries[r]
	if e == nil {
		return u, 0
	}
	if r.isBucket() {
		return r.usageOf(e.debt(now)), 0
	}

	if now < e.ownEnd {
		u = usage{e.used, e.ownEnd - now}
	}
	if now < e.sharedEnd {
		tokens = e.tokens
	}

	if now < e.refusedUntil {
		// The refusal shows that fewer than refusedCost tokens are left in the database.
		u = usage{max(u.used, r.max-(e.refusedCost-1)-tokens), max(u.left, e.sharedEnd-now)}
	}
	return u, tokens
}

// evictionSample is how many keys an eviction compares. It is small because the lock is held.
const evictionSample = 8

// evictLocked forgets the least valuable of a few random keys. A flood of new keys thus does not
// displace those that are refused or close to it.
func (m *memory) evictLocked(now time.Duration) {
	var victim rule
	least := 2.0 // above any value
	seen := 0
	for r, e := range m.entries {
		value := float64(e.used) / float64(r.max)
		if r.isBucket() {
			value = float64(e.debt(now)) / float64(r.capacity())
		}
		if e.ended(now) {
			value = 0
		} else if e.inFlight != nil || e.tokens > 0 || now < e.refusedUntil || value > 1 {
			value = 1
		}

		if value < least {
			victim = r
			least = value
		}

		seen++
		if seen == evictionSample || least == 0 {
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
