package home

import (
	"slices"
	"time"

	"github.com/nines-go/nines/wsfanout/internal/wire"
)

const (
	// maxChunk bounds the record bytes of one BACKFILL.
	maxChunk = 256 << 10
	// fetchTime is after how long a FETCH without an answer is sent again.
	fetchTime = 5 * time.Second
	// sourceTime is after how long without progress older records are given up.
	sourceTime = 10 * time.Second
	// A partition fetches several topics at once. Their number is adjusted between these bounds, so
	// that the responses add up to about maxChunk.
	firstBatch, maxBatch = 8, 1024
	// maxHolders is the number of bits in topicLog.owed.
	maxHolders = 32
)

// A debt describes the older records that a copy still lacks (R22).
type debt struct {
	holders []holder
	topics  int           // that lack records
	turn    int           // index of the holder to ask first
	empty   int           // batches in a row that brought nothing
	next    int           // index of the topic at which the next batch begins
	batch   int           // topics per batch
	until   time.Duration // when the records are given up, without progress
}

// A holder is a process that may have older records of some topics.
type holder struct {
	id     string
	topics int
}

// A fetching is the batch of FETCHes that a partition has in flight.
type fetching struct {
	from     string
	before   map[string]Position // by topic, until it is answered
	again    time.Duration       // when the batch is repeated
	open     bool                // it counts among Node.fetches
	bytes    int                 // received
	progress bool
}

func (c *copyLog) owes() bool { return c != nil && c.debt.topics > 0 }

// filling reports whether the copy has lacked records since filled last ran. A debt can also end
// because its topic is forgotten.
func (c *copyLog) filling() bool { return c != nil && len(c.debt.holders) > 0 }

func (d *debt) index(id string) int {
	return slices.IndexFunc(d.holders, func(h holder) bool { return h.id == id })
}

// owe records that a process may have older records of a topic.
func (c *copyLog) owe(l *topicLog, id string, now time.Duration) {
	d := &c.debt
	d.until = now + sourceTime
	i := d.index(id)
	if i < 0 {
		if i = len(d.holders); i == maxHolders {
			return
		}
		d.holders = append(d.holders, holder{id: id})
	}
	if l.owed == 0 {
		d.topics++
	}
	if l.owed&(1<<i) == 0 {
		l.owed |= 1 << i
		d.holders[i].topics++
	}
}

const allHolders = ^uint32(0)

// forgive stops expecting a topic's older records from a set of holders. Records that no holder
// is left for count as trimmed.
func (c *copyLog) forgive(l *topicLog, holders uint32) {
	if holders &= l.owed; holders == 0 {
		return
	}
	for i := range c.debt.holders {
		c.debt.holders[i].topics -= int(holders >> i & 1)
	}
	if l.owed &^= holders; l.owed == 0 {
		c.debt.topics--
	}
}

// owesTo reports whether a process may have records that this copy still lacks.
func (c *copyLog) owesTo(id string) bool {
	i := c.debt.index(id)
	return i >= 0 && c.debt.holders[i].topics > 0
}

// keeps reports whether this node has to complete its copy: it is the home, or the replica of the active term.
func (p *part) keeps() bool {
	return p.cp != nil && (p.role == leading || p.role == idle && p.active.Replica == p.n.cfg.ID && p.cp.acc == p.active.Term)
}

// fill asks for older records, newest first (R22). A partition has one batch in flight, and the
// node Config.Moves of them, or none while proposals are queued. A waiting subscription overrides
// that. Equal positions mean equal records on all nodes, so a response fits whenever it ends where
// the ring begins.
func (p *part) fill() {
	n, c := p.n, p.cp
	if f := p.fetch; f != nil && f.again > n.now && (!f.open || n.isMember(f.from)) {
		return
	}
	p.endFetch()
	if !c.filling() {
		return
	}
	d := &c.debt
	var lost uint32
	for i, h := range d.holders {
		if h.topics > 0 && (n.isGone(h.id) || d.until <= n.now) {
			lost |= 1 << i
		}
	}
	if lost != 0 {
		for _, l := range c.topics.all {
			c.forgive(l, lost)
		}
	}
	if !p.keeps() || !n.on(ruleBackfill) {
		return
	}
	if (n.fetches >= n.cfg.Moves || len(n.deferred) > 0) && (p.lead == nil || len(p.lead.held) == 0) {
		d.until = n.now + sourceTime
	} else {
		for k := 0; k < len(d.holders) && p.fetch == nil; k++ {
			if i := (d.turn + k) % len(d.holders); d.holders[i].topics > 0 && n.isMember(d.holders[i].id) {
				d.turn = i
				p.fetchFrom(i)
			}
		}
	}
	p.serveHeld()
	if !c.owes() {
		p.filled()
	}
}

// fetchFrom sends a batch to the i-th holder, beginning with the topics that subscriptions wait for.
func (p *part) fetchFrom(i int) {
	n, c, d := p.n, p.cp, &p.cp.debt
	f := &fetching{from: d.holders[i].id, before: map[string]Position{}, again: n.now + fetchTime, open: true}
	ask := func(l *topicLog) {
		if l == nil || l.owed&(1<<i) == 0 {
			return
		}
		if size, _ := n.limits(l); int(l.bytes) >= size || n.full && l.count > 0 {
			c.forgive(l, allHolders)
		} else if _, asked := f.before[l.name]; !asked {
			f.before[l.name] = l.base()
			p.send(f.from, &wire.Fetch{P: p.head(), Topic: l.name, Before: l.base()})
		}
	}
	if p.lead != nil {
		for _, h := range p.lead.held {
			ask(c.topics.get(h.sub.Topic))
		}
	}
	if d.batch == 0 {
		d.batch = firstBatch
	}
	for k := 0; k < len(c.topics.all) && len(f.before) < d.batch; k++ {
		d.next %= len(c.topics.all)
		ask(c.topics.all[d.next])
		d.next++
	}
	if len(f.before) > 0 {
		n.fetches++
		p.fetch = f
	}
}

func (p *part) endFetch() {
	if p.fetch != nil && p.fetch.open {
		p.n.fetches--
		p.n.unfilled = true
	}
	p.fetch = nil
}

// filled is run when the copy has all that there is.
func (p *part) filled() {
	p.cp.debt = debt{}
	switch p.role {
	case leading:
		p.settleReturns()
		p.moved()
	case idle:
		p.send(p.cp.acc.Node, &wire.Installed{P: p.head(), G: p.cp.acc, Whole: true})
	}
}

// onFetch sends what is before a position, as far as it is here.
func (p *part) onFetch(from string, m *wire.Fetch) {
	b := &wire.Backfill{P: p.head(), Topic: m.Topic, Before: m.Before, Base: m.Before}
	if c := p.cp; c != nil {
		if l := c.topics.get(m.Topic); l != nil && l.holds(m.Before) {
			o := l.before(m.Before.Offset, p.n.cfg.chunk())
			b.Base, b.Records, b.Older = l.at(o), l.after(o, m.Before.Offset, p.n.now), o > l.first || l.owed != 0
		}
	}
	p.s.send(from, true, b)
}

// chunk is the size of one BACKFILL.
func (c *Config) chunk() int { return min(maxChunk, c.HotBytes) }

// onBackfill puts older records before the ring.
func (p *part) onBackfill(from string, m *wire.Backfill) {
	n, c, f := p.n, p.cp, p.fetch
	if f == nil || f.from != from {
		return
	}
	if before, ok := f.before[m.Topic]; !ok || before != m.Before {
		return
	}
	delete(f.before, m.Topic)
	if !c.owes() {
		p.endFetch()
		return
	}
	d := &c.debt
	if l := c.topics.get(m.Topic); l != nil && l.owed != 0 && p.takeBackfill(l, m) {
		f.progress, d.empty, d.until = true, 0, n.now+sourceTime
		p.serveHeld()
	}
	if len(f.before) > 0 && c.owes() {
		return
	}
	p.endFetch()
	d.batch = max(1, min(maxBatch, 8*d.batch, d.batch*maxChunk/(f.bytes+1)))
	if !c.owes() {
		p.filled()
		return
	}
	if !f.progress { // the holder waits for them too: ask the next one, and pause after the last
		d.turn++
		if d.empty++; d.empty >= len(d.holders) {
			d.empty = 0
			p.fetch = &fetching{again: n.now + n.cfg.Retry/4}
		}
	}
	p.fill()
}

// takeBackfill applies one response and reports whether it made progress.
func (p *part) takeBackfill(l *topicLog, m *wire.Backfill) bool {
	c := p.cp
	switch {
	case l.base() != m.Before || !m.Follows():
		c.forgive(l, allHolders) // trimmed meanwhile
	case len(m.Records) > 0:
		base, records := m.Base, m.Records
		for len(records) > 0 && base.Offset < l.birth {
			base, records = records[0].Position, records[1:]
		}
		before := l.bytes
		l.prepend(base, records, p.n.now, &c.used)
		p.fetch.bytes += int(l.bytes - before)
		p.s.grown += int(l.bytes - before)
		p.due = 0
		if !m.Older || l.first <= l.birth {
			c.forgive(l, allHolders)
		}
	case m.Older:
		return false
	default:
		if i := c.debt.index(p.fetch.from); i >= 0 {
			c.forgive(l, 1<<i)
		}
	}
	return true
}

// A heldSub is a subscription from a position whose records are still to come.
type heldSub struct {
	from  string
	sub   *wire.Sub
	until time.Duration
}

func (c *copyLog) lacks(topic string) bool {
	l := c.topics.get(topic)
	return l != nil && l.owed != 0
}

// hold keeps a subscription for Config.Hold, if older records of its topic are on their way (R22). It reports false when not.
func (p *part) hold(from string, m *wire.Sub) bool {
	if !p.cp.lacks(m.Topic) || !p.n.on(ruleHold) {
		return false
	}
	p.lead.held = append(p.lead.held, heldSub{from, m, p.s.now + p.n.cfg.Hold})
	return true
}

// serveHeld answers the subscriptions whose records have come, or will not come in time.
func (p *part) serveHeld() {
	if p.lead == nil || len(p.lead.held) == 0 {
		return
	}
	var wait, now []heldSub
	for _, h := range p.lead.held {
		_, v := p.cp.match(h.sub.Topic, h.sub.Cursor.Pos, (*topicLog).committed, true)
		if p.cp.lacks(h.sub.Topic) && v == trimmed && h.until > p.n.now {
			wait = append(wait, h)
		} else {
			now = append(now, h)
		}
	}
	p.lead.held = wait
	for _, h := range now {
		p.respond(h.from, h.sub, true, true)
	}
}
