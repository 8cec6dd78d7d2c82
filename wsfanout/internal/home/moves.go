package home

import (
	"slices"

	"github.com/nines-go/nines/wsfanout/internal/wire"
)

// A planned move hands a partition over while its home and replica are there: at a join, a leave, a return. Config.Moves of them
// happen at once, so that few topics wait at a time; what has lost its home or its replica does not queue (R22).

// move proposes a term for a planned move now, or when another one has ended.
func (p *part) move() {
	n := p.n
	if !p.moving && n.moves >= n.cfg.Moves {
		p.queue(true)
		return
	}
	if p.propose() && p.role != idle && !p.moving && !p.whole() {
		p.moving = true
		n.moves++
	}
}

func (p *part) queue(on bool) {
	if p.queued != on {
		p.queued = on
		if on {
			p.n.queued++
		} else {
			p.n.queued--
		}
	}
}

// moved ends a planned move when nothing more of it is to be done here.
func (p *part) moved() {
	if p.moving && (p.role == idle || p.whole()) {
		p.moving = false
		p.n.moves--
	}
}

// whole reports whether this node leads the partition, and it and its replica have all records.
func (p *part) whole() bool {
	return p.role == leading && !p.cp.owes() && (p.replica == "" || p.lead.whole)
}

// moveOn begins a move that waits for its turn. It reports false when there is none, or too many are under way.
func (n *Node) moveOn() bool {
	if n.queued == 0 || n.moves >= n.cfg.Moves {
		return false
	}
	for i := range n.parts {
		p := &n.parts[i]
		if !p.queued {
			continue
		}
		p.queue(false)
		if p.role == idle {
			p.nudge()
		} else {
			p.check(false)
		}
		return true
	}
	return false
}

// fillOn asks for older records that waited for others to come, and reports whether it looked.
func (n *Node) fillOn() bool {
	if !n.unfilled {
		return false
	}
	n.unfilled = false
	for i := range n.parts {
		if n.fetches >= n.cfg.Moves {
			break
		}
		if p := &n.parts[i]; p.fetch == nil && p.cp.owes() {
			p.fill()
		}
	}
	return true
}

// After a failure most partitions need a new replica at once. Their copies are sent a few at a
// time, so that a partition that a publish waits for does not queue behind all the others (R27).

// want tells the proposer of a partition, once per term, that publishes of this node wait for it.
func (p *part) want() {
	if t := p.promised.Term; t != p.active.Term && t != p.wanted && p.pubs.len() > 0 {
		p.wanted = t
		if t.Node != p.n.cfg.ID {
			p.send(t.Node, &wire.Want{P: p.head()})
		}
	}
}

func (p *part) onWant() {
	if p.role == preparing {
		p.wanted = p.g
	}
}

// admit reports whether a complete proposal may install its copy now. If not, it is queued.
func (p *part) admit() bool {
	n := p.n
	if p.replica != "" && p.wanted != p.g && n.installing >= n.cfg.InstallBytes {
		if !p.deferred {
			p.deferred, n.deferred = true, append(n.deferred, p)
		}
		return false
	}
	p.installing = p.cp.transitSize(n.cfg.HotBytes)
	n.installing += p.installing
	return true
}

// installed notes that the partition has no copy in flight any more.
func (p *part) installed() {
	p.n.installing -= p.installing
	p.installing = 0
}

// installOn continues one queued proposal, and reports false if none may continue.
func (n *Node) installOn() bool {
	i := slices.IndexFunc(n.deferred, func(p *part) bool { return p.wanted == p.g || n.installing < n.cfg.InstallBytes })
	if i < 0 {
		return false
	}
	p := n.deferred[i]
	p.deferred, n.deferred = false, slices.Delete(n.deferred, i, i+1)
	n.unfilled = n.unfilled || len(n.deferred) == 0
	if p.role == preparing {
		p.advance()
	}
	return true
}
