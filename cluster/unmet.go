package cluster

import "time"

// Unmet returns the number of processes in the discovery table that run, or may run, but that have
// never been in this node's view. A node that starts during a network partition learns from it that
// it is not alone. It is 0 if discovery lists only addresses. The outbox of wsfanout uses it.
func (n *Node) Unmet() (count int) {
	n.roster.mu.Lock()
	defer n.roster.mu.Unlock()
	now := time.Now()
	for id, o := range n.roster.rows.outsiders {
		if e := n.roster.table.Get(id); e.InView || e.Left || n.roster.table.WasMember(id) {
			continue
		}
		// A row with this node's address is that of a process that has crashed.
		if o.running(now) || o.onProbation(now) && o.entry.addr(n.cfg.defaultPort()) != n.roster.addr {
			count++
		}
	}
	return count
}
