package home

import (
	"slices"
	"strconv"
	"time"
	"unicode/utf8"

	"github.com/nines-go/nines/wsfanout/internal/wire"
)

// A pendingPublish is a publish that the origin keeps until it is acknowledged (R11).
//
// It is sent to the current leader, and again to each new one. It ends with a PUBACK, or when all
// its waiters have been canceled or have timed out. A refusal for lack of a replica does not end
// it, because the next term may have one. A timeout gives ErrNoReplica only if the message
// certainly was not appended, and ErrUncertain otherwise.
type pendingPublish struct {
	Publish
	seq           uint64
	waiters       []waiter
	inFlight      bool // a leader has been sent it and has not responded
	maybeAppended bool // it was sent at least once without a response
	refused       bool // the last response was that the leader has no replica

	directUntil time.Duration // when another node's acknowledgement as the replica is overdue, or 0
}

// A waiter is one call of Publish that waits for a pendingPublish.
type waiter struct {
	handle   Handle
	deadline time.Duration
}

// maxFreePublishes bounds the finished publishes that a shard keeps for reuse.
const maxFreePublishes = 256

// publish starts a publish, and sends it if the send window has room (R11). Concurrent publishes
// with the same ID share one pendingPublish.
func (n *Node) publish(pub Publish) (Handle, error) {
	if pub.Topic == "" || len(pub.Topic) > 255 {
		return 0, errTopic
	}
	startsWithNUL := pub.ID != "" && pub.ID[0] == 0 // reserved for gap records; see gapPrefix
	if len(pub.ID) > wire.MaxID || !utf8.ValidString(pub.ID) || startsWithNUL {
		return 0, errID
	}

	p := n.partitionOf(pub.Topic)
	s := p.shard
	p.lastSeq++
	// The handle encodes the partition, so that cancel can find it.
	h := Handle(p.lastSeq*uint64(len(n.partitions)) + uint64(p.id))

	if pub.Ephemeral {
		// An ephemeral message is dropped rather than queued for a leader that is unreachable or
		// slow.
		if n.isMember(p.active.Term.Node) && !n.slowPeers[p.active.Term.Node] {
			m := s.pool.Pubs.New()
			*m = wire.Pub{Header: p.header(), Topic: pub.Topic, ID: pub.ID, Data: pub.Data, Ephemeral: true}
			p.send(p.active.Term.Node, m)
		}
		s.out.Acks = append(s.out.Acks, Ack{Handle: h, Topic: pub.Topic, ID: pub.ID})
		return h, nil
	}

	if pub.ID == "" {
		pub.ID = n.cfg.ID + "/" + strconv.FormatUint(uint64(h), 10)
		pub.Generated = true
	}
	pub.Generated = pub.Generated && len(pub.ID) <= maxSessionID

	w := waiter{h, s.now + n.cfg.Uncertain}
	key := windowID{pub.Topic, pub.ID}
	if !pub.Generated {
		if pending := s.byID[key]; pending != nil {
			pending.waiters = append(pending.waiters, w)
			return h, nil
		}
	}

	var pending *pendingPublish
	if k := len(s.free) - 1; k >= 0 {
		pending = s.free[k]
		s.free = s.free[:k]
	} else {
		pending = new(pendingPublish)
	}
	pending.Publish = pub
	pending.seq = p.lastSeq
	pending.waiters = append(pending.waiters, w)
	if !pub.Generated {
		s.byID[key] = pending
	}

	p.publishes.push(pending)
	p.sendWaiting()
	p.sendWant()
	return h, nil
}

// sendPublish sends the i-th pending publish to the leader, and reports whether that is a member.
// If not, the publish is sent when the leader returns or another node leads.
func (p *partition) sendPublish(i int) bool {
	pubs := p.publishes.all()
	pending := pubs[i]
	p.endAttempt(pending)
	if !p.node.isMember(p.active.Term.Node) {
		return false
	}

	pending.inFlight = true
	pending.refused = false
	p.addWeight(pending.weight())

	m := p.shard.pool.Pubs.New()
	*m = wire.Pub{
		Header:    p.header(),
		Topic:     pending.Topic,
		ID:        pending.ID,
		Data:      pending.Data,
		Keep:      pending.Keep,
		Seq:       pending.seq,
		Oldest:    pubs[0].seq,
		Generated: pending.Generated,
		Direct:    p.offersDirect(pending.Topic),
	}
	if m.Direct && p.active.Replica != p.node.cfg.ID {
		pending.directUntil = p.shard.now + p.node.cfg.Retry/2
	}
	if i > 0 {
		// The leader appends a publish only after the one before it (R26).
		m.After = pubs[i-1].seq
	}
	p.send(p.active.Term.Node, m)
	return true
}

// endAttempt stops waiting for the response to a publish that will be sent again.
func (p *partition) endAttempt(pending *pendingPublish) {
	pending.maybeAppended = pending.maybeAppended || pending.inFlight
	pending.directUntil = 0
	p.endFlight(pending)
}

// repeatPublishes starts again with the oldest pending publish.
func (p *partition) repeatPublishes() {
	for _, pending := range p.publishes.all() {
		p.endAttempt(pending)
	}
	p.releaseAll()
	p.chooseRoute()

	p.window.admitted = 0
	p.sendWaiting()
}

// removePublish removes the i-th pending publish.
func (p *partition) removePublish(i int) {
	s := p.shard
	pending := p.publishes.all()[i]
	p.publishes.remove(i)
	if i < p.window.admitted {
		p.window.admitted--
	}

	if !pending.Generated {
		delete(s.byID, windowID{pending.Topic, pending.ID})
	}
	if len(s.free) < maxFreePublishes {
		*pending = pendingPublish{waiters: pending.waiters[:0]}
		s.free = append(s.free, pending)
	}
}

// cancel removes the waiter with a handle, and abandons its publish if that was the last. It sends
// no publish that waits for the window, because that could be a later one of a batch that is being
// canceled.
func (n *Node) cancel(h Handle) {
	p := &n.partitions[uint64(h)%uint64(len(n.partitions))]
	for i, pending := range p.publishes.all() {
		pending.waiters = slices.DeleteFunc(pending.waiters, func(w waiter) bool { return w.handle == h })
		if len(pending.waiters) == 0 {
			p.abandonPublish(i)
			return
		}
	}
}

func (p *partition) onPubAck(m *wire.PubAck) {
	p.releaseAcknowledged(m)
	p.finishPublish(m)
	p.sendWaiting()
}

// finishPublish passes a response to the publish that waits for it, if there is one.
func (p *partition) finishPublish(m *wire.PubAck) {
	i := slices.IndexFunc(p.publishes.all(), func(pending *pendingPublish) bool { return pending.ID == m.ID && pending.Topic == m.Topic })
	if i < 0 {
		return
	}

	pending := p.publishes.all()[i]
	p.endFlight(pending)
	if m.NoReplica {
		pending.refused = true
		return
	}

	// A publish that was sent again has probably repeated itself, and no other.
	repeat := m.Repeat && !pending.maybeAppended
	for _, w := range pending.waiters {
		ack := Ack{Handle: w.handle, Topic: pending.Topic, ID: pending.ID, At: m.At, Copies: m.Copies, Repeat: repeat}
		p.shard.out.Acks = append(p.shard.out.Acks, ack)
		repeat = true
	}
	p.removePublish(i)
}

// expirePublishes fails the publishes that have waited for Config.Uncertain.
func (p *partition) expirePublishes() {
	for i := 0; i < p.publishes.len(); i++ {
		pending := p.publishes.all()[i]
		for len(pending.waiters) > 0 && pending.waiters[0].deadline <= p.node.now {
			err := ErrUncertain
			if pending.refused && !pending.maybeAppended {
				err = ErrNoReplica
			}
			p.shard.out.Acks = append(p.shard.out.Acks, Ack{Handle: pending.waiters[0].handle, Topic: pending.Topic, ID: pending.ID, Err: err})
			pending.waiters = pending.waiters[1:]
		}

		if len(pending.waiters) == 0 {
			p.abandonPublish(i)
			i--
		}
	}
}
