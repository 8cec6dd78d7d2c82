package home

// Settled reports whether, as far as this node is concerned, the next failure may come: every partition has a home in the
// view, and those that this node is home of have a replica (when there is another node), with nothing being
// proposed or installed here, and no older records on their way.
func (n *Node) Settled() bool {
	if !n.settled {
		return false
	}
	for i := range n.parts {
		if !n.parts[i].settled() {
			return false
		}
	}
	return true
}

func (p *part) settled() bool {
	n := p.n
	a := p.active
	if a.Term.IsZero() || p.promised.Term.Compare(a.Term) > 0 || !n.isMember(a.Term.Node) {
		return false
	}
	if a.Term.Node == n.cfg.ID {
		return p.whole() && p.first == n.cfg.ID && p.replica == p.second
	}
	return p.role == idle && a.Term.Node == p.first && p.returned == nil && !p.cp.owes()
}

// Stats returns counters and sizes. It walks over all partitions.
func (n *Node) Stats() Stats {
	var s Stats
	s.Partitions = len(n.parts)
	s.Settled = n.Settled()
	u := n.usage()
	s.RingBytes, s.TopicBytes, s.IDBytes = u[forRecords], u[forTopics], u[forIDs]
	s.Publishing = n.publishing()
	for i := range n.parts {
		p := &n.parts[i]
		switch p.role {
		case leading:
			s.Homed++
			if p.replica == "" {
				s.Solo++
			}
		case preparing, installing:
			s.Preparing++
		}
		if p.cp.owes() || p.role == leading && !p.whole() {
			s.Filling++
		}
		if a := p.active; a.Term.IsZero() || !n.isMember(a.Term.Node) {
			s.Leaderless++
		}
		if p.cp == nil {
			continue
		}
		s.Copies++
		s.Topics += len(p.cp.topics.all)
		if p.role == idle && p.cp.acc == p.active.Term && p.active.Replica == n.cfg.ID {
			s.Replicated++
		}
	}
	for i := range n.shards {
		n.shards[i].addTo(&s)
	}
	return s
}

func (n *Node) publishing() (count int) {
	for i := range n.parts {
		count += n.parts[i].pubs.len()
	}
	return count
}

func (h *Shard) addTo(s *Stats) {
	s.Subscribed += len(h.edges)
	s.Asked += h.requests
	s.Terms += h.stats.Terms
	s.Epochs += h.stats.Epochs
	s.Appended += h.stats.Appended
	s.Delivered += h.stats.Delivered
	s.Gaps += h.stats.Gaps
	s.Repairs += h.stats.Repairs
	s.EvictedIDs += h.stats.EvictedIDs
	for _, e := range h.edges {
		s.Clients += len(e.clients)
		s.Waiting += len(e.waiting)
	}
}
