package clustertest

// fault is a firewall rule for the traffic from one host to another. A nil host matches any host.
type fault struct {
	action   action
	from, to *machine
}

type action int

const (
	refuse action = iota
	dropTCP
	dropUDP
)

// Reset resets both ends of every open stream of a host, as the restart of a proxy does. Data in
// flight is lost. The process keeps running and can connect again at once.
func (n *Network) Reset(host string) {
	n.change(func() {
		if p := n.machineLocked(host).proc; p != nil {
			for c := range p.conns {
				c.resetLocked()
				c.out.reader.resetLocked()
			}
		}
	})
}

// Refuse makes dials between a host and all others fail with syscall.ECONNREFUSED until Heal.
// Open streams and datagrams are not affected. Follow it with Reset to imitate a REJECT rule.
func (n *Network) Refuse(host string) { n.filter(refuse, host) }

// RefuseOneWay is like Refuse, but only for the dials from one host to another.
func (n *Network) RefuseOneWay(from, to string) {
	n.change(func() { n.faults[fault{refuse, n.machineLocked(from), n.machineLocked(to)}] = true })
}

// DropTCP stalls the streams and dials between a host and all others until Heal. Datagrams pass.
func (n *Network) DropTCP(host string) { n.filter(dropTCP, host) }

// DropUDP discards the datagrams between a host and all others until Heal. Streams pass.
func (n *Network) DropUDP(host string) { n.filter(dropUDP, host) }

// filter applies an action to the traffic between a host and all others, in both directions.
func (n *Network) filter(a action, host string) {
	n.change(func() {
		m := n.machineLocked(host)
		n.faults[fault{a, m, nil}] = true
		n.faults[fault{a, nil, m}] = true
	})
}

// hasLocked reports whether a rule with the action covers the traffic from one host to another.
func (n *Network) hasLocked(a action, from, to *machine) bool {
	if from == to {
		return false
	}
	f := n.faults
	return f[fault{a, from, to}] || f[fault{a, from, nil}] || f[fault{a, nil, to}]
}

func (n *Network) passesTCPLocked(from, to *machine) bool {
	return n.openLocked(from, to) && !n.hasLocked(dropTCP, from, to)
}

func (n *Network) passesUDPLocked(from, to *machine) bool {
	return n.openLocked(from, to) && !n.hasLocked(dropUDP, from, to)
}
