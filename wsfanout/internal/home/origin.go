package home

import (
	"slices"
	"strconv"
	"time"
	"unicode/utf8"

	"github.com/nines-go/nines/wsfanout/internal/wire"
)

// A pending is a publish of this node that has not been acknowledged (R11).
type pending struct {
	Publish
	seq     uint64
	handles []waiter
	asked   bool // sent to a home that has not answered
	doubt   bool // sent to a home that went away without an answer
	refused bool // the last answer was that there is no replica
}

type waiter struct {
	handle   Handle
	deadline time.Duration
}

// maxFree bounds the finished publishes that a shard keeps for reuse.
const maxFree = 256

// publish begins a publish (R11).
func (n *Node) publish(q Publish) (Handle, error) {
	if q.Topic == "" || len(q.Topic) > 255 {
		return 0, errTopic
	}
	if len(q.ID) > wire.MaxID || !utf8.ValidString(q.ID) || q.ID != "" && q.ID[0] == 0 {
		return 0, errID
	}
	p := n.partOf(q.Topic)
	s := p.s
	p.seq++
	h := Handle(p.seq*uint64(len(n.parts)) + uint64(p.id))
	if q.Ephemeral {
		if n.isMember(p.active.Term.Node) && !n.behind[p.active.Term.Node] {
			m := s.pool.Pubs.New()
			*m = wire.Pub{P: p.head(), Topic: q.Topic, ID: q.ID, Data: q.Data, Ephemeral: true}
			p.send(p.active.Term.Node, m)
		}
		s.out.Acks = append(s.out.Acks, Ack{Handle: h, Topic: q.Topic, ID: q.ID})
		return h, nil
	}
	if q.ID == "" {
		q.ID, q.Generated = n.cfg.ID+"/"+strconv.FormatUint(uint64(h), 10), true
	}
	q.Generated = q.Generated && len(q.ID) <= maxGenerated
	w := waiter{h, s.now + n.cfg.Uncertain}
	key := windowID{q.Topic, q.ID}
	if !q.Generated {
		if b := s.named[key]; b != nil {
			b.handles = append(b.handles, w)
			return h, nil
		}
	}
	var b *pending
	if k := len(s.free) - 1; k >= 0 {
		b, s.free = s.free[k], s.free[:k]
	} else {
		b = new(pending)
	}
	b.Publish, b.seq, b.handles = q, p.seq, append(b.handles, w)
	if !q.Generated {
		s.named[key] = b
	}
	p.pubs.push(b)
	p.request(p.pubs.len() - 1)
	p.want()
	return h, nil
}

// request sends the i-th pending publish to the home, if one is within reach. Otherwise it is sent
// when the home returns or another node leads.
func (p *part) request(i int) {
	pubs := p.pubs.all()
	b := pubs[i]
	b.doubt = b.doubt || b.asked
	if b.asked = false; !p.n.isMember(p.active.Term.Node) {
		return
	}
	b.asked, b.refused = true, false
	m := p.s.pool.Pubs.New()
	*m = wire.Pub{
		P: p.head(), Topic: b.Topic, ID: b.ID, Data: b.Data, Keep: b.Keep,
		Seq: b.seq, Oldest: pubs[0].seq, Generated: b.Generated,
	}
	if i > 0 {
		m.After = pubs[i-1].seq
	}
	p.send(p.active.Term.Node, m)
}

// finish removes the i-th pending publish.
func (p *part) finish(i int) {
	s, b := p.s, p.pubs.all()[i]
	p.pubs.remove(i)
	if !b.Generated {
		delete(s.named, windowID{b.Topic, b.ID})
	}
	if len(s.free) < maxFree {
		*b = pending{handles: b.handles[:0]}
		s.free = append(s.free, b)
	}
}

func (n *Node) cancel(h Handle) {
	p := &n.parts[uint64(h)%uint64(len(n.parts))]
	for i, b := range p.pubs.all() {
		if b.handles = slices.DeleteFunc(b.handles, func(w waiter) bool { return w.handle == h }); len(b.handles) == 0 {
			p.finish(i)
			return
		}
	}
}

func (p *part) onPubAck(m *wire.PubAck) {
	i := slices.IndexFunc(p.pubs.all(), func(b *pending) bool { return b.ID == m.ID && b.Topic == m.Topic })
	if i < 0 {
		return
	}
	b := p.pubs.all()[i]
	b.asked = false
	if m.NoReplica {
		b.refused = true
		return
	}
	for _, w := range b.handles {
		p.s.out.Acks = append(p.s.out.Acks, Ack{Handle: w.handle, Topic: b.Topic, ID: b.ID, At: m.At, Copies: m.Copies})
	}
	p.finish(i)
}

// expirePublishes ends the publishes that have waited too long.
func (p *part) expirePublishes() {
	for i := 0; i < p.pubs.len(); i++ {
		b := p.pubs.all()[i]
		for len(b.handles) > 0 && b.handles[0].deadline <= p.n.now {
			err := ErrUncertain
			if b.refused && !b.doubt {
				err = ErrNoReplica
			}
			p.s.out.Acks = append(p.s.out.Acks, Ack{Handle: b.handles[0].handle, Topic: b.Topic, ID: b.ID, Err: err})
			b.handles = b.handles[1:]
		}
		if len(b.handles) == 0 {
			p.finish(i)
			i--
		}
	}
}
