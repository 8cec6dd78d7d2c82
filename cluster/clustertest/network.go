package clustertest

import (
	"encoding/binary"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/nines-go/nines/cluster"
)

// Network is an in-memory network that starts without faults or delay. A host is created when its
// name is first used. The methods are safe for concurrent use.
type Network struct {
	created time.Time
	table   memTable
	key     []byte

	mu       sync.Mutex
	rng      *rand.Rand
	machines map[string]*machine
	byIP     map[netip.Addr]*machine
	cuts     map[[2]*machine]bool // keyed by sender and receiver
	// each host's side of the partition; unlisted hosts are in group 0
	group    map[*machine]int
	faults   map[fault]bool
	loss     float64
	min, max time.Duration
	halves   map[*half]struct{} // both directions of each stream that is still open at either end
	changed  signal             // woken when the topology changes
	nextPort uint16
}

// machine is the state of a host that outlives its processes.
type machine struct {
	name   string
	ip     netip.Addr
	paused bool
	proc   *Host
	sent   Traffic
}

// Traffic counts the data that a host has sent.
type Traffic struct {
	Datagrams, Writes int   // Writes counts writes to streams
	DatagramBytes     int64 // payload bytes, including those of lost datagrams
	StreamBytes       int64
}

// Sent returns the total traffic that all processes of a host have sent.
func (n *Network) Sent(host string) Traffic {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.machineLocked(host).sent
}

// New returns a Network whose losses and delays derive from seed. With testing/synctest, call it
// inside the bubble.
func New(seed uint64) *Network {
	n := &Network{
		created:  time.Now(),
		rng:      rand.New(rand.NewPCG(seed, 0x6e696e6573)),
		machines: map[string]*machine{},
		byIP:     map[netip.Addr]*machine{},
		cuts:     map[[2]*machine]bool{},
		faults:   map[fault]bool{},
		halves:   map[*half]struct{}{},
		nextPort: firstPort,
	}

	n.table.rows = map[string]cluster.Entry{}
	n.table.reports = map[string]report{}

	for range 4 {
		n.key = binary.BigEndian.AppendUint64(n.key, n.rng.Uint64())
	}
	return n
}

// Host returns the network of a host's current process. After Kill it returns that of a new
// process.
func (n *Network) Host(name string) *Host {
	n.mu.Lock()
	defer n.mu.Unlock()
	m := n.machineLocked(name)
	if m.proc == nil {
		m.proc = &Host{net: n, machine: m, ports: map[uint16]*listener{}, packets: map[uint16]*packetConn{}, conns: map[*conn]struct{}{}}
	}
	return m.proc
}

// Config returns a configuration with which a Node on host joins the others. It sets the keys, the
// node name, Discovery and a Logger that discards its output.
func (n *Network) Config(host string) cluster.Config {
	return cluster.Config{
		ClusterName: "test",
		Discovery:   hostTable{&n.table, n.Host(host)},
		Keys:        [][]byte{n.key},
		NodeName:    host,
		Network:     n.Host(host),
		Logger:      slog.New(slog.NewTextHandler(io.Discard, nil)),
	}
}

// machineLocked returns the host called name, and creates it at its first use.
func (n *Network) machineLocked(name string) *machine {
	if m := n.machines[name]; m != nil {
		return m
	}

	i := len(n.machines) + 1
	if name == "" || i > 1<<16 {
		panic(fmt.Sprintf("clustertest: host %q: the name must not be empty, and there are %d at most", name, 1<<16))
	}
	m := &machine{name: name, ip: netip.AddrFrom4([4]byte{10, byte(i >> 16), byte(i >> 8), byte(i)})}
	n.machines[name] = m
	n.byIP[m.ip] = m
	return m
}

// Kill simulates the death of a host's process: its streams are reset, its ports are freed, and its
// Host returns net.ErrClosed. A peer that is cut off sees the reset after Heal. Kill does not stop
// goroutines, so also cancel the context of Run. Call Host or Config again for the next process.
func (n *Network) Kill(host string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	m := n.machineLocked(host)
	p := m.proc
	if p == nil {
		return
	}

	m.proc = nil
	p.dead = true

	for _, l := range p.ports {
		l.closeLocked()
	}
	for _, c := range p.packets {
		c.closeLocked()
	}
	for c := range p.conns {
		c.killLocked()
	}
	n.changed.wake()
}

// Pause stalls a host's traffic until Resume. Peers can still connect and write until the buffers
// are full, as with a stopped process. The host's clock and goroutines keep running, so it sees
// silent peers and does not detect a pause.
func (n *Network) Pause(host string) { n.setPaused(host, true) }

// Resume ends Pause.
func (n *Network) Resume(host string) { n.setPaused(host, false) }

func (n *Network) setPaused(host string, paused bool) {
	n.change(func() { n.machineLocked(host).paused = paused })
}

// Partition separates the groups from each other and replaces any earlier partition. Hosts that are
// not listed form one more group.
func (n *Network) Partition(groups ...[]string) {
	n.change(func() {
		n.group = map[*machine]int{}
		for i, g := range groups {
			for _, name := range g {
				n.group[n.machineLocked(name)] = i + 1
			}
		}
	})
}

// CutOneWay drops all traffic from one host to another.
func (n *Network) CutOneWay(from, to string) {
	n.change(func() { n.cuts[[2]*machine{n.machineLocked(from), n.machineLocked(to)}] = true })
}

// CutPair drops all traffic between two hosts.
func (n *Network) CutPair(a, b string) {
	n.change(func() {
		x, y := n.machineLocked(a), n.machineLocked(b)
		n.cuts[[2]*machine{x, y}] = true
		n.cuts[[2]*machine{y, x}] = true
	})
}

// Heal ends Partition, all cuts, Refuse, RefuseOneWay, DropTCP and DropUDP. Stalled streams resume
// with their next retransmission, as in TCP: 0.2 s after they stalled, then after 0.4 s, 0.8 s and
// so on up to 120 s.
func (n *Network) Heal() {
	n.change(func() {
		n.group = nil
		clear(n.cuts)
		clear(n.faults)
	})
}

// Loss sets the probability, from 0 to 1, that a datagram is lost. Streams are not affected.
func (n *Network) Loss(share float64) {
	n.mu.Lock()
	n.loss = share
	n.mu.Unlock()
}

// Delay sets the one-way latency, drawn uniformly from min to max for each datagram and each Write.
// Streams keep their order; datagrams may not.
func (n *Network) Delay(min, max time.Duration) {
	if min < 0 || max < min {
		panic(fmt.Sprintf("clustertest: Delay(%v, %v): want 0 <= min <= max", min, max))
	}
	n.mu.Lock()
	n.min = min
	n.max = max
	n.mu.Unlock()
}

// change calls fn to modify the topology, and then wakes everything that may be waiting for it.
func (n *Network) change(fn func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	fn()

	now := time.Now()
	halves := make([]*half, 0, len(n.halves))
	for h := range n.halves {
		halves = append(halves, h)
	}

	// The order of the map would not be reproducible.
	slices.SortFunc(halves, func(a, b *half) int { return int(a.number) - int(b.number) })
	for _, h := range halves {
		h.topologyLocked(now)
	}

	for _, m := range n.machines {
		if m.proc != nil {
			for _, c := range m.proc.packets {
				c.changed.wake()
			}
		}
	}
	n.changed.wake()
}

// openLocked reports whether no partition or cut blocks the traffic from one host to another.
func (n *Network) openLocked(from, to *machine) bool {
	return from == to || (n.group[from] == n.group[to] && !n.cuts[[2]*machine{from, to}])
}

func (n *Network) delayLocked(from, to *machine) time.Duration {
	if from == to || n.max == 0 {
		return 0
	}
	return n.min + time.Duration(n.rng.Int64N(int64(n.max-n.min)+1))
}

// signal is a condition variable that can be used in a select. It is guarded by the Network's
// mutex, and its zero value is ready to use.
type signal struct{ c chan struct{} }

// wait returns a channel that the next wake closes.
func (s *signal) wait() <-chan struct{} {
	if s.c == nil {
		s.c = make(chan struct{})
	}
	return s.c
}

func (s *signal) wake() {
	if s.c != nil {
		close(s.c)
		s.c = nil
	}
}
