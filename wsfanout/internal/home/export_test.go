package home

import (
	"fmt"

	"github.com/nines-go/nines/wsfanout/internal/wire"
)

// Order sets the rendezvous order of all partitions.
func (n *Node) Order(ids ...string) { n.testOrder = ids }

// Rank returns first and second of nodes for a partition, as self sees them.
func Rank(part int, nodes []string, self string) (first, second string) {
	var hashes []uint64
	for _, id := range nodes {
		hashes = append(hashes, fnv1a(id))
	}
	return rank(part, nodes, hashes, self)
}

// A PartState is the state of a partition, for tests.
type PartState struct {
	Role           string
	Term           Term
	Promised       Term
	Active         Term
	Replica        string // of Active
	First, Second  string
	CopyTerm       Term
	Length         uint64
	Token          bool
	HasCopy        bool
	Lineage        []wire.Lineage
	Orphans        int
	Topics         map[string]TopicState
	Members        []string
	MyReplica      string
	OpenTerms      []wire.TermInfo
	Waiting        int
	PendingReturns bool
}

// A TopicState is one topic of a copy.
type TopicState struct {
	Base      Position
	Start     Position
	Records   []*Record
	Committed uint64
}

// State returns a partition's state.
func (n *Node) State(part int) PartState {
	p := &n.partitions[part]
	s := PartState{
		Role: p.role.String(), Term: p.term, Promised: p.promised.Term, Active: p.active.Term, Replica: p.active.Replica,
		First: p.first, Second: p.second, Orphans: len(p.orphans), Members: n.members, MyReplica: p.replica,
		OpenTerms: p.openTerms, HasCopy: p.copy != nil, PendingReturns: p.pendingReturn != nil,
	}
	if p.copy != nil {
		s.CopyTerm, s.Length, s.Token, s.Lineage = p.copy.term, p.copy.length, p.copy.token, p.copy.lineage
		s.Topics = map[string]TopicState{}
		for _, l := range p.copy.topics.all {
			s.Topics[l.name] = TopicState{Base: l.base(), Start: l.startPos(), Records: l.after(l.first, l.last(), 0), Committed: l.committed()}
		}
	}
	return s
}

// A TopicMark changes whenever the records of a topic do, within one term of a copy.
type TopicMark struct{ Base, Last Position }

// Changed calls fn for the topics of a partition's copy for which changed returns true.
func (n *Node) Changed(part int, changed func(acc Term, topic string, m TopicMark) bool, fn func(acc Term, topic string, t TopicState)) {
	c := n.partitions[part].copy
	if c == nil {
		return
	}
	for _, l := range c.topics.all {
		if changed(c.term, l.name, TopicMark{l.base(), l.lastPos()}) {
			fn(c.term, l.name, TopicState{Base: l.base(), Start: l.startPos(), Records: l.after(l.first, l.last(), 0), Committed: l.committed()})
		}
	}
}

// CheckCounters returns an error if a running total differs from the state that it counts.
func (n *Node) CheckCounters() error {
	installing := 0
	for i := range n.partitions {
		p := &n.partitions[i]
		installing += p.installBytes
		counted, found, owing := p.edgeUsage, usage{}, 0
		var err error
		p.eachRing(func(l *topicLog, u *usage) {
			found[forRecords] += l.allocated()
			found[forTopics] += l.epochs.size()
			if u != &p.edgeUsage {
				found[forTopics] += topicSize(l.name)
			}
			if l.sources != 0 {
				owing++
			}
			count, bytes := uint32(0), 0
			for _, c := range l.chunks {
				count, bytes = count+c.count, bytes+c.bytes()
			}
			if count != l.count || bytes != int(l.bytes) || l.uncommitted > count {
				err = fmt.Errorf("topic %s: %+v", l.name, l)
			}
		})
		if err != nil {
			return err
		}
		if p.copy != nil {
			counted.add(p.copy.used, 1)
			owing -= p.copy.backfill.topics
		}
		if counted != found || owing != 0 {
			return fmt.Errorf("partition %d: %v bytes counted, %v there; %d debts not counted", i, counted, found, owing)
		}
	}
	if installing != n.installBytes {
		return fmt.Errorf("%d bytes of copies counted, %d in flight", n.installBytes, installing)
	}
	return n.checkWindow()
}

// FillWindow leaves each partition only one small publish in flight.
func (n *Node) FillWindow() { n.testLoad = maxInFlight }

// InFlight returns the weight in the send window.
func (n *Node) InFlight() int { return int(n.inFlight.Load()) }

func (n *Node) checkWindow() error {
	routes := map[*route]int64{}
	total := 0
	for i := range n.partitions {
		p := &n.partitions[i]
		weight := 0
		for _, pending := range p.publishes.all()[:p.window.admitted] {
			if pending.inFlight {
				weight += pending.weight()
			}
		}
		for _, a := range p.window.abandoned.all() {
			weight += a.weight
		}
		if weight != p.window.weight {
			return fmt.Errorf("partition %d: a weight of %d counted, %d in flight", i, p.window.weight, weight)
		}
		total += weight
		routes[p.window.route] += int64(weight)
	}

	for r, weight := range routes {
		if r != nil && r.weight.Load() != weight {
			return fmt.Errorf("route %v: a weight of %d counted, %d in flight", r.nodes, r.weight.Load(), weight)
		}
	}

	if total != n.InFlight() {
		return fmt.Errorf("a weight of %d counted, %d in flight", n.InFlight(), total)
	}
	return nil
}
