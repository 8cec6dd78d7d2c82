package clustertest

import (
	"context"
	"net"
	"net/netip"
	"os"
	"strconv"
	"syscall"
	"time"

	"github.com/nines-go/nines/cluster"
)

const (
	firstPort  = 32768 // lowest ephemeral port
	maxBacklog = 128   // streams that wait to be accepted
)

// Host is one process's view of a Network. It implements cluster.Network.
type Host struct {
	net     *Network
	machine *machine

	// Guarded by net.mu.
	dead    bool
	ports   map[uint16]*listener
	packets map[uint16]*packetConn
	conns   map[*conn]struct{}
}

var _ cluster.Network = (*Host)(nil)

// Addr returns the IP address of the host.
func (h *Host) Addr() string { return h.machine.ip.String() }

// Boottime returns the time since the Network was created. A Node uses it instead of the system
// clock to detect its own pauses.
func (h *Host) Boottime() time.Duration { return time.Since(h.net.created) }

// Listen accepts streams on a port; 0 selects a free one. The host part must be empty, loopback, or
// this host's name or address, all of which are equivalent.
func (h *Host) Listen(ctx context.Context, addr string) (net.Listener, error) {
	n := h.net
	n.mu.Lock()
	defer n.mu.Unlock()

	port, err := h.bindLocked("tcp", addr, func(p uint16) bool { return h.ports[p] != nil })
	if err != nil {
		return nil, err
	}

	l := &listener{host: h, port: port}
	h.ports[port] = l
	return l, nil
}

// ListenPacket is like Listen, but opens a datagram socket.
func (h *Host) ListenPacket(ctx context.Context, addr string) (net.PacketConn, error) {
	n := h.net
	n.mu.Lock()
	defer n.mu.Unlock()

	port, err := h.bindLocked("udp", addr, func(p uint16) bool { return h.packets[p] != nil })
	if err != nil {
		return nil, err
	}

	c := &packetConn{host: h, port: port}
	h.packets[port] = c
	return c, nil
}

// bindLocked returns the port on which to listen at addr. taken reports the ports that are in use.
func (h *Host) bindLocked(network, addr string, taken func(uint16) bool) (uint16, error) {
	fail := func(err error) (uint16, error) {
		return 0, &net.OpError{Op: "listen", Net: network, Addr: address(addr), Err: err}
	}

	if h.dead {
		return fail(net.ErrClosed)
	}

	host, text, err := net.SplitHostPort(addr)
	if err != nil {
		return fail(err)
	}
	if host != "" && host != h.machine.name {
		ip, err := netip.ParseAddr(host)
		isOwn := ip == h.machine.ip || ip.IsLoopback() || ip.IsUnspecified()
		if err != nil || !isOwn {
			return fail(os.NewSyscallError("bind", syscall.EADDRNOTAVAIL))
		}
	}

	port, err := strconv.ParseUint(text, 10, 16)
	if err != nil {
		return fail(err)
	}

	// Port 0 selects the next ephemeral port that is free.
	if port == 0 {
		for range 1 << 16 {
			if p := h.net.portLocked(); !taken(p) {
				return p, nil
			}
		}
	}

	if port == 0 || taken(uint16(port)) {
		return fail(os.NewSyscallError("bind", syscall.EADDRINUSE))
	}
	return uint16(port), nil
}

// portLocked returns the next ephemeral port, which may be in use.
func (n *Network) portLocked() uint16 {
	p := n.nextPort
	n.nextPort++
	if n.nextPort == 0 {
		n.nextPort = firstPort
	}
	return p
}

// address is a net.Addr for errors.
type address string

func (address) Network() string  { return "memory" }
func (a address) String() string { return string(a) }

// synTimes are the times at which a dial sends its SYN. TCP retransmits a lost SYN after 1 s, and
// doubles the interval each time.
var synTimes = []time.Duration{0, time.Second, 3 * time.Second, 7 * time.Second, 15 * time.Second, 31 * time.Second, 63 * time.Second}

// Dial opens a stream to "host:port", where host is a name or address in this Network. It fails
// with syscall.ECONNREFUSED if the port has no listener. During a cut it retries after 1 s, 3 s, 7
// s and so on, as TCP does, until ctx ends.
func (h *Host) Dial(ctx context.Context, addr string) (net.Conn, error) {
	c, err := h.dial(ctx, addr)
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Addr: address(addr), Err: err}
	}
	return c, nil
}

func (h *Host) dial(ctx context.Context, addr string) (*conn, error) {
	name, text, err := net.SplitHostPort(addr)
	if err != nil {
		return nil, err
	}
	port, err := strconv.ParseUint(text, 10, 16)
	if err != nil {
		return nil, err
	}

	n := h.net
	n.mu.Lock()
	to := n.machines[name]
	if ip, err := netip.ParseAddr(name); err == nil {
		to = n.byIP[ip]
		if ip.IsLoopback() {
			to = h.machine
		}
	} else if to == nil {
		n.mu.Unlock()
		return nil, &net.DNSError{Err: "no such host", Name: name, IsNotFound: true}
	}
	n.mu.Unlock()

	// Each round waits for the time of the next SYN, or sends that SYN. A pause of this host makes
	// the dial start again.
	begin := time.Now()
	for try := 0; ; {
		n.mu.Lock()
		dead := h.dead
		paused := h.machine.paused
		roundTrip := time.Duration(0)
		changed := n.changed.wait()
		if to != nil {
			roundTrip = n.delayLocked(h.machine, to) + n.delayLocked(to, h.machine)
		}
		n.mu.Unlock()

		switch {
		case dead:
			return nil, net.ErrClosed
		case ctx.Err() != nil:
			return nil, ctx.Err()
		case paused:
			if err := await(ctx, changed, 0); err != nil {
				return nil, err
			}
			begin = time.Now()
			try = 0
			continue
		case try >= len(synTimes):
			return nil, os.NewSyscallError("connect", syscall.ETIMEDOUT)
		}

		at := begin.Add(synTimes[try])
		if wait := time.Until(at); wait > 0 {
			if err := await(ctx, changed, wait); err != nil {
				return nil, err
			}
			continue
		}

		try++
		if to == nil {
			continue // no host has that address, so the SYN is lost
		}
		if roundTrip > 0 {
			if err := await(ctx, nil, roundTrip); err != nil {
				return nil, err
			}
		}
		if c, err := h.connect(to, uint16(port)); c != nil || err != nil {
			return c, err
		}
	}
}

// await waits until ctx ends, changed is closed or, if d is positive, d has passed.
func await(ctx context.Context, changed <-chan struct{}, d time.Duration) error {
	var after <-chan time.Time
	if d > 0 {
		t := time.NewTimer(d)
		defer t.Stop()
		after = t.C
	}

	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-changed:
	case <-after:
	}
	return nil
}

// connect simulates one SYN. It returns nil, nil if the SYN or its response is lost.
func (h *Host) connect(to *machine, port uint16) (*conn, error) {
	n := h.net
	n.mu.Lock()
	defer n.mu.Unlock()

	if h.dead {
		return nil, net.ErrClosed
	}
	if h.machine.paused || !n.passesTCPLocked(h.machine, to) || !n.passesTCPLocked(to, h.machine) {
		return nil, nil
	}

	var l *listener
	if to.proc != nil {
		l = to.proc.ports[port]
	}
	if l == nil || n.hasLocked(refuse, h.machine, to) {
		return nil, os.NewSyscallError("connect", syscall.ECONNREFUSED)
	}
	if len(l.backlog) >= maxBacklog {
		return nil, nil // A full backlog drops the SYN.
	}

	near, far := n.pairLocked(h, to.proc, n.portLocked(), port)
	l.backlog = append(l.backlog, far)
	l.changed.wake()
	return near, nil
}

// listener is a port that accepts streams.
type listener struct {
	host *Host
	port uint16

	// Guarded by host.net.mu.
	backlog []*conn
	closed  bool
	changed signal
}

func (l *listener) Addr() net.Addr {
	return &net.TCPAddr{IP: l.host.machine.ip.AsSlice(), Port: int(l.port)}
}

func (l *listener) Accept() (net.Conn, error) {
	n := l.host.net
	for {
		n.mu.Lock()
		if l.closed {
			n.mu.Unlock()
			return nil, &net.OpError{Op: "accept", Net: "tcp", Addr: l.Addr(), Err: net.ErrClosed}
		}
		if len(l.backlog) > 0 && !l.host.machine.paused {
			c := l.backlog[0]
			l.backlog = l.backlog[1:]
			n.mu.Unlock()
			return c, nil
		}

		wait := l.changed.wait()
		if len(l.backlog) > 0 {
			wait = n.changed.wait() // the host is paused; wait for Resume
		}
		n.mu.Unlock()
		<-wait
	}
}

func (l *listener) Close() error {
	n := l.host.net
	n.mu.Lock()
	defer n.mu.Unlock()
	if l.closed {
		return &net.OpError{Op: "close", Net: "tcp", Addr: l.Addr(), Err: net.ErrClosed}
	}

	l.closeLocked()
	n.changed.wake()
	return nil
}

// closeLocked closes the port and resets the streams that were not accepted.
func (l *listener) closeLocked() {
	l.closed = true
	delete(l.host.ports, l.port)
	for _, c := range l.backlog {
		c.killLocked()
	}
	l.backlog = nil
	l.changed.wake()
}
