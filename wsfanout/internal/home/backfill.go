package home

import (
	"slices"
	"time"

	"github.com/nines-go/nines/wsfanout/internal/wire"
)

// A snapshot carries only a partition's newest records. The leader and the replica each fetch the
// older ones afterwards, while the partition is already in service (R22). Every topic has a set of
// sources, which are processes that may have its older records. A source is dropped when it has no
// more records or has ended, and all are dropped when the ring is full or the backfill times out.
// The backfill is finished when no topic has a source.

const (
	// maxBackfillBytes bounds the record bytes of one BACKFILL.
	maxBackfillBytes = 256 << 10
	// fetchTimeout is how long a batch waits for its responses before it is sent again.
	fetchTimeout = 5 * time.Second
	// backfillTimeout is how long a backfill may make no progress before it is abandoned.
	backfillTimeout = 10 * time.Second
	// A partition fetches several topics at once. Their number is adjusted between these bounds, so
	// that the responses add up to about maxBackfillBytes.
	firstBatch, maxBatch = 8, 1024
	// maxSources is the number of bits in topicLog.sources.
	maxSources = 32
)

// A backfillState describes the older records that a copy still lacks (R22).
type backfillState struct {
	sources      []backfillSource
	topics       int           // the number of topics that lack records
	current      int           // the index of the source to ask first
	emptyBatches int           // consecutive batches without progress
	next         int           // index of the topic at which the next batch begins
	batch        int           // topics per batch
	deadline     time.Duration // when the backfill is abandoned, unless it makes progress
}

// A backfillSource is a process that may have older records of some topics.
type backfillSource struct {
	id     string
	topics int
}

// A fetchBatch is the FETCHes that a partition has in flight. A batch with only retryAt set stands
// for a backoff.
type fetchBatch struct {
	from     string
	awaited  map[string]Position // by topic, the requested position, until the response arrives
	retryAt  time.Duration       // when the batch is repeated
	inFlight bool                // counted in Node.activeFetches
	bytes    int                 // the size of the records received
	progress bool                // a response has added records or ruled out a source
}

// incomplete reports whether some topic of c, which may be nil, still lacks older records.
func (c *copyLog) incomplete() bool { return c != nil && c.backfill.topics > 0 }

// backfillPending reports whether finishBackfill has yet to run. That can be so although the copy
// is complete, because a topic also stops lacking records when it is forgotten.
func (c *copyLog) backfillPending() bool { return c != nil && len(c.backfill.sources) > 0 }

// index returns the index of a process in sources, or -1.
func (state *backfillState) index(id string) int {
	return slices.IndexFunc(state.sources, func(s backfillSource) bool { return s.id == id })
}

// addSource records that a process may have older records of a topic.
func (c *copyLog) addSource(l *topicLog, id string, now time.Duration) {
	state := &c.backfill
	state.deadline = now + backfillTimeout

	i := state.index(id)
	if i < 0 {
		i = len(state.sources)
		if i == maxSources {
			return
		}
		state.sources = append(state.sources, backfillSource{id: id})
	}

	if l.sources == 0 {
		state.topics++
	}
	if l.sources&(1<<i) == 0 {
		l.sources |= 1 << i
		state.sources[i].topics++
	}
}

const allSources = ^uint32(0)

// dropSources stops expecting a topic's older records from a set of sources. Once no source is
// left, the missing records count as trimmed.
func (c *copyLog) dropSources(l *topicLog, sources uint32) {
	sources &= l.sources
	if sources == 0 {
		return
	}
	for i := range c.backfill.sources {
		c.backfill.sources[i].topics -= int(sources >> i & 1)
	}
	l.sources &^= sources
	if l.sources == 0 {
		c.backfill.topics--
	}
}

// needsSource reports whether a process may have records that this copy still lacks.
func (c *copyLog) needsSource(id string) bool {
	i := c.backfill.index(id)
	return i >= 0 && c.backfill.sources[i].topics > 0
}

// inActivePair reports whether this node is the leader or the replica of the active term, and must
// therefore complete its copy.
func (p *partition) inActivePair() bool {
	if p.copy == nil {
		return false
	}
	isReplica := p.role == idle && p.active.Replica == p.node.cfg.ID && p.copy.term == p.active.Term
	return p.role == leading || isReplica
}

// backfill requests older records, newest first (R22). A partition has one batch in flight. The
// node has at most Config.Moves, and starts none while installs are deferred, unless a subscription
// is waiting. Equal positions mean equal records on all nodes, so any response fits if it ends
// where the ring begins.
func (p *partition) backfill() {
	n := p.node
	c := p.copy

	// Wait for the batch in flight or for the backoff, unless the batch's source has left the view.
	if f := p.fetch; f != nil && f.retryAt > n.now {
		if !f.inFlight || n.isMember(f.from) {
			return
		}
	}

	p.endFetch()
	if !c.backfillPending() {
		return
	}

	// Give up on the sources that have ended, and on all of them once the deadline has passed.
	state := &c.backfill
	var lost uint32
	for i, source := range state.sources {
		if source.topics > 0 && (n.isGone(source.id) || state.deadline <= n.now) {
			lost |= 1 << i
		}
	}
	if lost != 0 {
		for _, l := range c.topics.all {
			c.dropSources(l, lost)
		}
	}

	if !p.inActivePair() {
		return
	}

	nodeIsBusy := n.activeFetches >= n.cfg.Moves || len(n.deferredInstalls) > 0
	subscriptionWaits := p.leader != nil && len(p.leader.held) > 0
	if nodeIsBusy && !subscriptionWaits {
		// The time spent waiting for other work does not count toward the timeout.
		state.deadline = n.now + backfillTimeout
	} else {
		for k := 0; k < len(state.sources) && p.fetch == nil; k++ {
			if i := (state.current + k) % len(state.sources); state.sources[i].topics > 0 && n.isMember(state.sources[i].id) {
				state.current = i
				p.fetchFrom(i)
			}
		}
	}

	p.serveHeldSubs()
	if !c.incomplete() {
		p.finishBackfill()
	}
}

// fetchFrom sends a batch to the i-th source, beginning with the topics that subscriptions wait
// for.
func (p *partition) fetchFrom(i int) {
	n := p.node
	c := p.copy
	state := &p.copy.backfill
	f := &fetchBatch{from: state.sources[i].id, awaited: map[string]Position{}, retryAt: n.now + fetchTimeout, inFlight: true}

	request := func(l *topicLog) {
		if l == nil || l.sources&(1<<i) == 0 {
			return
		}
		if size, _ := n.limits(l); int(l.bytes) >= size || (n.nearBudget && l.count > 0) {
			// Older records would only be trimmed or evicted again.
			c.dropSources(l, allSources)
		} else if _, asked := f.awaited[l.name]; !asked {
			f.awaited[l.name] = l.base()
			p.send(f.from, &wire.Fetch{Header: p.header(), Topic: l.name, Before: l.base()})
		}
	}

	if p.leader != nil {
		for _, h := range p.leader.held {
			request(c.topics.get(h.sub.Topic))
		}
	}

	if state.batch == 0 {
		state.batch = firstBatch
	}

	// Fill the batch with further topics, from where the previous batch stopped.
	for k := 0; k < len(c.topics.all) && len(f.awaited) < state.batch; k++ {
		state.next %= len(c.topics.all)
		request(c.topics.all[state.next])
		state.next++
	}

	if len(f.awaited) > 0 {
		n.activeFetches++
		p.fetch = f
	}
}

// endFetch ends the batch in flight or the backoff, and frees the batch's slot for other
// partitions.
func (p *partition) endFetch() {
	if p.fetch != nil && p.fetch.inFlight {
		p.node.activeFetches--
		p.node.mayFetch = true
	}
	p.fetch = nil
}

// finishBackfill runs when no source has more records. A leader can then confirm RETURNs and end
// its move; a replica notifies its leader.
func (p *partition) finishBackfill() {
	p.copy.backfill = backfillState{}
	switch p.role {
	case leading:
		p.confirmReturns()
		p.maybeEndMove()
	case idle:
		p.send(p.copy.term.Node, &wire.Installed{Header: p.header(), Term: p.copy.term, Complete: true})
	}
}

// onFetch responds with the newest records up to a position, as far as this node has them.
func (p *partition) onFetch(from string, m *wire.Fetch) {
	b := &wire.Backfill{Header: p.header(), Topic: m.Topic, Before: m.Before, Base: m.Before}
	if c := p.copy; c != nil {
		if l := c.topics.get(m.Topic); l != nil && l.holds(m.Before) {
			o := l.before(m.Before.Offset, p.node.cfg.chunk())
			b.Base = l.at(o)
			b.Records = l.after(o, m.Before.Offset, p.node.now)
			b.Older = o > l.first || l.sources != 0
		}
	}
	p.shard.send(from, true, b)
}

// chunk returns the size of one BACKFILL.
func (c *Config) chunk() int { return min(maxBackfillBytes, c.HotBytes) }

// onBackfill handles the response to one FETCH, and sends the next batch after the last response.
func (p *partition) onBackfill(from string, m *wire.Backfill) {
	n := p.node
	c := p.copy
	f := p.fetch
	if f == nil || f.from != from {
		return
	}
	if before, ok := f.awaited[m.Topic]; !ok || before != m.Before {
		return
	}

	delete(f.awaited, m.Topic)
	if !c.incomplete() {
		p.endFetch()
		return
	}

	state := &c.backfill
	if l := c.topics.get(m.Topic); l != nil && l.sources != 0 && p.applyBackfill(l, m) {
		f.progress = true
		state.emptyBatches = 0
		state.deadline = n.now + backfillTimeout
		p.serveHeldSubs()
	}

	if len(f.awaited) > 0 && c.incomplete() {
		return
	}

	p.endFetch()
	// Scale the next batch so that its responses add up to about maxBackfillBytes.
	state.batch = max(1, min(maxBatch, 8*state.batch, state.batch*maxBackfillBytes/(f.bytes+1)))

	if !c.incomplete() {
		p.finishBackfill()
		return
	}

	// Without progress, the source is waiting for the records too. Try the next one, and back off
	// after the last.
	if !f.progress {
		state.current++
		state.emptyBatches++
		if state.emptyBatches >= len(state.sources) {
			state.emptyBatches = 0
			p.fetch = &fetchBatch{retryAt: n.now + n.cfg.Retry/4}
		}
	}

	p.backfill()
}

// applyBackfill applies one response and reports whether it made progress.
func (p *partition) applyBackfill(l *topicLog, m *wire.Backfill) bool {
	c := p.copy
	switch {
	case l.base() != m.Before || !m.Follows():
		c.dropSources(l, allSources) // the ring was trimmed meanwhile, or the response has a hole
	case len(m.Records) > 0:
		// Skip the records from before the topic began in this copy.
		base := m.Base
		records := m.Records
		for len(records) > 0 && base.Offset < l.startOffset {
			base = records[0].Position
			records = records[1:]
		}

		before := l.bytes
		l.prepend(base, records, p.node.now, &c.used)
		p.fetch.bytes += int(l.bytes - before)
		p.shard.grown += int(l.bytes - before)
		p.nextExpiry = 0

		if !m.Older || l.first <= l.startOffset {
			c.dropSources(l, allSources)
		}
	case m.Older:
		return false // The source is still waiting for these records itself.
	default:
		// The source has no older records, but another one may.
		if i := c.backfill.index(p.fetch.from); i >= 0 {
			c.dropSources(l, 1<<i)
		}
	}
	return true
}

// A heldSub is a subscription that waits for the backfill to reach its position.
type heldSub struct {
	from     string
	sub      *wire.Sub
	deadline time.Duration
}

// topicIncomplete reports whether a topic still lacks older records.
func (c *copyLog) topicIncomplete(topic string) bool {
	l := c.topics.get(topic)
	return l != nil && l.sources != 0
}

// holdSub delays a subscription for up to Config.Hold if its topic is being backfilled (R22), and
// reports whether it did.
func (p *partition) holdSub(from string, m *wire.Sub) bool {
	if !p.copy.topicIncomplete(m.Topic) {
		return false
	}
	p.leader.held = append(p.leader.held, heldSub{from, m, p.shard.now + p.node.cfg.Hold})
	return true
}

// serveHeldSubs responds to the held subscriptions whose records have arrived or will not arrive in
// time.
func (p *partition) serveHeldSubs() {
	if p.leader == nil || len(p.leader.held) == 0 {
		return
	}

	var wait, ready []heldSub
	for _, h := range p.leader.held {
		_, v := p.copy.match(h.sub.Topic, h.sub.Cursor.Pos, (*topicLog).committed)
		if p.copy.topicIncomplete(h.sub.Topic) && v == trimmed && h.deadline > p.node.now {
			wait = append(wait, h)
		} else {
			ready = append(ready, h)
		}
	}

	p.leader.held = wait
	for _, h := range ready {
		p.respond(h.from, h.sub, true, true)
	}
}
