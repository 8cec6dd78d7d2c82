package home

import "github.com/nines-go/nines/wsfanout/internal/wire"

func (n *Node) tick() {
	if len(n.contacts) > 0 {
		n.forgetContacts()
	}
	for i := range n.parts {
		p := &n.parts[i]
		switch p.role {
		case idle:
			if p.look <= n.now && n.on(ruleTimer) {
				p.nudge()
			}
		case preparing:
			p.advance()
		default:
			if p.look <= n.now {
				p.look = n.now + n.cfg.Retry
				p.check(false)
			}
		}
		if p.lead != nil && len(p.lead.late) > 0 {
			for _, f := range p.lead.late {
				f()
			}
			p.lead.late = nil
		}
		if p.fetch != nil || p.cp.filling() {
			p.fill()
			p.serveHeld()
		}
		p.expirePublishes()
		if len(p.edges) > 0 {
			p.leaveIdle()
		}
	}
	if n.now >= n.nextAnnounce {
		n.nextAnnounce = n.now + n.cfg.Announce
		for i := range n.parts {
			n.parts[i].announce()
		}
	}
	n.trim()
}

// announce tells everyone who leads, again, and the home what this node is subscribed to.
func (p *part) announce() {
	if p.role == leading {
		for _, id := range p.n.members {
			if id != p.n.cfg.ID {
				p.send(id, &wire.Active{P: p.head(), G: p.g, Replica: p.replica})
			}
		}
	}
	p.digest()
}
