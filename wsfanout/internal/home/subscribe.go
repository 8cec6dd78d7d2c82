package home

import (
	"slices"
	"strings"

	"github.com/nines-go/nines/wsfanout/internal/wire"
)

// This file is the leader's side of a subscription (R16). The leader responds at once if the cursor
// is empty or in the ring. Otherwise the subscription passes through up to two waiting states:
//
//   - unconfirmed: a leader that has been replaced would report a false gap, so the replica must
//     first confirm the term. After a pause, every subscription waits for that (R23). So does one
//     whose topic has records that the replica may have acknowledged already, because CONFIRMED
//     follows their REPACK (R31).
//   - held: the position is on this branch, but its records are still being backfilled (R22).
//
// The leader chooses the start and registers the edge in one step, so every committed record is
// either in the response or in a later LIVE.

// An edgeSet holds the edges that are subscribed to one topic, sorted by node.
type edgeSet struct{ nodes []registration }

// A registration is the edge on a node, and the number of the SUB that registered it.
type registration struct {
	node    string
	request uint64
}

// set registers an edge. An older request never replaces a newer one (R17).
func (s *edgeSet) set(node string, request uint64) {
	k, ok := slices.BinarySearchFunc(s.nodes, node, func(r registration, s string) int { return strings.Compare(r.node, s) })
	if !ok {
		s.nodes = slices.Insert(s.nodes, k, registration{node, request})
	} else if request > s.nodes[k].request {
		s.nodes[k].request = request
	}
}

// drop ends a registration, unless a newer request has made it.
func (s *edgeSet) drop(node string, request uint64) {
	s.nodes = slices.DeleteFunc(s.nodes, func(r registration) bool { return r.node == node && r.request <= request })
}

// An unconfirmedSub is a subscription that waits until the replica has confirmed that this node
// still leads.
type unconfirmedSub struct {
	from    string
	sub     *wire.Sub
	confirm uint64
}

// onSub responds to a subscription, after confirming with the replica if necessary (R16).
func (p *partition) onSub(from string, m *wire.Sub) {
	if p.role != leading || m.Term != p.term {
		if m.Term.Compare(p.active.Term) < 0 {
			p.send(from, &wire.Active{Header: p.header(), Term: p.active.Term, Replica: p.active.Replica})
		}
		return
	}

	if !p.respondOrHold(from, m, false) {
		p.leader.lastConfirm++
		p.leader.unconfirmed = append(p.leader.unconfirmed, unconfirmedSub{from, m, p.leader.lastConfirm})
		p.send(p.replica, &wire.Confirm{Header: p.header(), Term: p.term, Number: p.leader.lastConfirm})
	}
}

// respondOrHold is respond for a subscription that has not waited for the backfill yet.
func (p *partition) respondOrHold(from string, m *wire.Sub, confirmed bool) bool {
	return p.respond(from, m, confirmed, false)
}

// respond chooses where a subscription starts, registers the edge and sends SUBOK, all in one step
// (R16). Unless waited is set, it may instead hold the subscription for the backfill. It does
// nothing and reports false if the replica must confirm the term first and confirmed is not set.
func (p *partition) respond(from string, m *wire.Sub, confirmed, waited bool) bool {
	c := p.copy
	confirmed = confirmed || p.replica == ""
	l := c.topics.get(m.Topic)
	if !confirmed && (p.leader.needsConfirm || c.unsure(l)) {
		return false
	}

	resp := &wire.SubOK{Header: p.header(), Term: m.Term, Request: m.Request, Topic: m.Topic, ReplayOnly: m.ReplayOnly}
	resp.Current = c.epoch()
	if l != nil {
		p.trimBeforeRead(l, &c.used)
	}

	at, v := c.match(m.Topic, m.Cursor.Pos, (*topicLog).committed)
	empty := m.Cursor.IsZero()
	// The response would report a gap, which only a leader that is still current may do.
	if v != present && !empty && !confirmed {
		return false
	}
	if v == trimmed && !waited && p.holdSub(from, m) {
		return true
	}

	l = c.topic(m.Topic, p.shard.now)
	l.lastUsed = p.shard.now
	switch {
	case empty:
		resp.Answer = wire.Fresh
		resp.Start = c.position(l, l.committed())
	case v == present:
		resp.Answer = wire.Resumed
		resp.Start = at
	default:
		resp.Answer = wire.GapAnswer
		resp.Start = c.gapStart(l, &m.Cursor)
		resp.Reason = ReasonEpoch
		if v == trimmed {
			resp.Reason = ReasonRing
		}
		p.shard.stats.Gaps++
	}

	switch {
	case resp.Start.IsZero():
	case m.ReplayOnly: // The request may limit the records to a window (R28).
		resp.Records = l.window(resp.Start.Offset, m.Window, p.shard.now)
		if len(resp.Records) > 0 && resp.Records[0].Offset-1 > resp.Start.Offset {
			resp.Start = l.at(resp.Records[0].Offset - 1)
		}
	default:
		resp.Records = l.after(resp.Start.Offset, l.committed(), p.shard.now)
	}

	if !m.ReplayOnly {
		edges := p.leader.edges[m.Topic]
		if edges == nil {
			edges = &edgeSet{}
			p.leader.edges[m.Topic] = edges
		}
		edges.set(from, m.Request)
	}
	p.send(from, resp)
	return true
}

// gapStart returns where a client continues if its position is not in the ring: at the newest
// record that it shares with this log, or else at the start of the ring.
func (c *copyLog) gapStart(l *topicLog, cur *Cursor) Position {
	for _, p := range append([]Position{cur.Pos}, cur.Seen...) {
		for o := min(p.Offset, l.committed()); o > l.first && o <= l.last(); o-- {
			if l.at(o).Epoch == p.Epoch {
				return l.at(o)
			}
		}
		if l.base().Epoch == p.Epoch && l.first <= p.Offset {
			return c.position(l, l.first)
		}
	}
	return c.position(l, l.first)
}

// onUnsub ends the registration of an edge.
func (p *partition) onUnsub(from string, m *wire.Unsub) {
	if p.role != leading || m.Term != p.term {
		return
	}
	if edges := p.leader.edges[m.Topic]; edges != nil {
		edges.drop(from, m.Request)
		if len(edges.nodes) == 0 {
			delete(p.leader.edges, m.Topic)
		}
	}
}

// onConfirm confirms to a leader that its replica has promised no higher term.
func (p *partition) onConfirm(from string, m *wire.Confirm) {
	if p.copy == nil || p.copy.term != m.Term || p.promised.Term != m.Term {
		p.send(from, &wire.Nack{Header: p.header(), Refused: m.Term, Promised: p.highestPromised()})
		return
	}
	p.send(from, &wire.Confirmed{Header: p.header(), Term: m.Term, Number: m.Number})
}

// onConfirmed responds to the subscriptions that arrived before the CONFIRM was sent.
func (p *partition) onConfirmed(from string, m *wire.Confirmed) {
	if p.role != leading || m.Term != p.term || from != p.replica {
		return
	}

	p.leader.needsConfirm = false
	subs := p.leader.unconfirmed
	k := 0
	for k < len(subs) && subs[k].confirm <= m.Number {
		k++
	}
	p.leader.unconfirmed = subs[k:]
	for _, s := range subs[:k] {
		p.respondOrHold(s.from, s.sub, true)
	}
}

// confirmAfterPause makes a leader confirm its term with the replica before it responds to another
// subscription (R23).
func (p *partition) confirmAfterPause() {
	if p.role != leading || p.replica == "" {
		return
	}
	p.leader.needsConfirm = true
	p.leader.lastConfirm++
	p.send(p.replica, &wire.Confirm{Header: p.header(), Term: p.term, Number: p.leader.lastConfirm})
}

// onDigest asks an edge to subscribe again if its subscriptions differ from the registered ones
// (R17).
func (p *partition) onDigest(from string, m *wire.Digest) {
	if p.role != leading || m.Term != p.term {
		return
	}

	var sum uint64
	for topic, edges := range p.leader.edges {
		if slices.ContainsFunc(edges.nodes, func(r registration) bool { return r.node == from }) {
			sum += mix(fnv1a(topic))
		}
	}

	if sum != m.Hash && !p.node.slowPeers[from] {
		p.send(from, &wire.Resub{Header: p.header(), Term: p.term})
	}
}
