package clustertest

import (
	"io"
	"net"
	"os"
	"syscall"
	"time"
)

const (
	// maxUnread is how many bytes in one direction may be written but not yet read.
	maxUnread = 256 << 10
	firstRTO  = 200 * time.Millisecond // TCP's retransmission timeout, which doubles up to maxRTO
	maxRTO    = 120 * time.Second
)

// half is one direction of a stream. It is guarded by the Network's mutex. Written segments stay in
// inFlight until their delay has passed and the path is open, and then move to arrived.
type half struct {
	net            *Network
	number         uint64
	from, to       *machine
	writer, reader *conn

	inFlight     []segment
	lastArrival  time.Time // arrival time of the previous segment, which keeps segments in order
	stalledSince time.Time // when a cut began to block inFlight; zero if none does
	resumeAt     time.Time // time of the first retransmission after a cut has healed
	timer        *time.Timer
	arrived      []byte
	fin          bool // no data will follow arrived
	unread       int  // bytes that count against the writer's buffer
	freed        int  // part of unread that was read, but whose acknowledgement a cut blocks
	readerClosed bool // the reading end is closed, so arriving data causes a reset
	released     bool // neither end uses the stream any more
}

type segment struct {
	at   time.Time
	data []byte // nil for a FIN or a reset
	rst  bool
}

// conn is one end of a stream.
type conn struct {
	net           *Network
	host          *Host
	in, out       *half
	local, remote *net.TCPAddr

	// Guarded by net.mu.
	closed                      bool
	finSent                     bool  // the FIN was sent
	err                         error // set when the stream is reset
	readDeadline, writeDeadline time.Time
	changed                     signal
	writing                     bool // a Write is in progress; others wait, so that their bytes do not mix
}

// pairLocked creates a stream and returns its two ends.
func (n *Network) pairLocked(near, far *Host, nearPort, farPort uint16) (a, b *conn) {
	number := uint64(n.rng.Int64N(1 << 62)) // orders the halves reproducibly; see Network.change
	out := &half{net: n, number: number, from: near.machine, to: far.machine}
	in := &half{net: n, number: number + 1, from: far.machine, to: near.machine}

	na := &net.TCPAddr{IP: near.machine.ip.AsSlice(), Port: int(nearPort)}
	fa := &net.TCPAddr{IP: far.machine.ip.AsSlice(), Port: int(farPort)}
	a = &conn{net: n, host: near, in: in, out: out, local: na, remote: fa}
	b = &conn{net: n, host: far, in: out, out: in, local: fa, remote: na}

	out.writer = a
	out.reader = b
	in.writer = b
	in.reader = a

	near.conns[a] = struct{}{}
	far.conns[b] = struct{}{}
	n.halves[out] = struct{}{}
	n.halves[in] = struct{}{}
	return a, b
}

// sendLocked puts a segment in flight.
func (h *half) sendLocked(s segment) {
	now := time.Now()
	s.at = now.Add(h.net.delayLocked(h.from, h.to))
	if s.at.Before(h.lastArrival) {
		s.at = h.lastArrival
	}
	h.lastArrival = s.at

	h.inFlight = append(h.inFlight, s)
	h.unread += len(s.data)
	h.advanceLocked(now)
}

// advanceLocked delivers the segments that are due, and sets a timer for the next one.
func (h *half) advanceLocked(now time.Time) {
	if h.timer != nil {
		h.timer.Stop()
		h.timer = nil
	}

	for len(h.inFlight) > 0 && !h.released {
		if !h.net.passesTCPLocked(h.from, h.to) {
			if h.stalledSince.IsZero() {
				h.stalledSince = now
			}
			return
		}

		s := h.inFlight[0]
		due := s.at
		if h.resumeAt.After(due) {
			due = h.resumeAt
		}
		if wait := due.Sub(now); wait > 0 {
			h.timer = time.AfterFunc(wait, func() {
				h.net.mu.Lock()
				defer h.net.mu.Unlock()
				h.advanceLocked(time.Now())
			})
			return
		}

		h.inFlight = h.inFlight[1:]
		switch {
		case s.rst:
			h.reader.resetLocked()
			return
		case h.readerClosed && s.data != nil && h.net.passesTCPLocked(h.to, h.from):
			h.writer.resetLocked()
			return
		case h.readerClosed: // The segment is discarded.
		case s.data == nil:
			h.fin = true
		default:
			h.arrived = append(h.arrived, s.data...)
		}
		h.reader.changed.wake()
	}

	if !h.released {
		h.stalledSince = time.Time{}
		h.resumeAt = time.Time{}
	}
}

// topologyLocked is called after each change of the topology. If a cut has healed, it schedules the
// retransmission.
func (h *half) topologyLocked(now time.Time) {
	if h.net.passesTCPLocked(h.from, h.to) && !h.stalledSince.IsZero() {
		h.resumeAt = retransmission(h.stalledSince, now)
		h.stalledSince = time.Time{}
	}
	h.ackLocked(0)
	h.advanceLocked(now)
	h.reader.changed.wake()
	h.writer.changed.wake()
}

// retransmission returns the time of TCP's next retransmission of a segment that was first lost at
// since.
func retransmission(since, now time.Time) time.Time {
	next := since
	rto := firstRTO
	for next.Before(now) {
		next = next.Add(rto)
		rto = min(2*rto, maxRTO)
	}
	return next
}

// ackLocked frees the writer's buffer of the bytes that were read, unless a cut blocks the
// acknowledgement.
func (h *half) ackLocked(read int) {
	h.freed += read
	if h.freed > 0 && h.net.passesTCPLocked(h.to, h.from) {
		h.unread -= h.freed
		h.freed = 0
		h.writer.changed.wake()
	}
}

// resetLocked resets this end of the stream. Data that has already arrived can still be read.
func (c *conn) resetLocked() {
	if c.err == nil {
		c.err = syscall.ECONNRESET
	}
	c.out.dropLocked()
	c.in.dropLocked()
	c.changed.wake()
}

func (h *half) dropLocked() {
	h.inFlight = nil
	if h.timer != nil {
		h.timer.Stop()
		h.timer = nil
	}
}

// releaseLocked removes c from its host, and frees the stream if the other end is closed or reset
// too.
func (c *conn) releaseLocked() {
	delete(c.host.conns, c)
	peer := c.out.reader
	if !peer.closed && peer.err == nil {
		return
	}

	for _, h := range []*half{c.in, c.out} {
		h.released = true
		h.dropLocked()
		delete(c.net.halves, h)
	}
}

func (c *conn) fail(op string, err error) error {
	return &net.OpError{Op: op, Net: "tcp", Source: c.local, Addr: c.remote, Err: err}
}

func (c *conn) Read(b []byte) (int, error) {
	n := c.net
	h := c.in
	for {
		n.mu.Lock()
		paused := c.host.machine.paused
		var err error
		switch {
		case c.closed:
			err = net.ErrClosed
		case !c.readDeadline.IsZero() && !time.Now().Before(c.readDeadline):
			err = os.ErrDeadlineExceeded
		case len(b) == 0:
			n.mu.Unlock()
			return 0, nil
		case paused: // Wait for Resume.
		case len(h.arrived) > 0:
			k := copy(b, h.arrived)
			h.arrived = h.arrived[k:]
			if len(h.arrived) == 0 {
				h.arrived = nil
			}
			h.ackLocked(k)
			n.mu.Unlock()
			return k, nil
		case c.err != nil:
			err = os.NewSyscallError("read", c.err)
		case h.fin:
			n.mu.Unlock()
			return 0, io.EOF
		}

		changed := c.changed.wait()
		until := c.readDeadline
		n.mu.Unlock()
		if err != nil {
			return 0, c.fail("read", err)
		}
		awaitUntil(changed, until)
	}
}

func (c *conn) Write(b []byte) (done int, err error) {
	n := c.net
	h := c.out
	owner := false // this call has set c.writing
	for {
		n.mu.Lock()
		switch {
		case c.closed:
			err = net.ErrClosed
		case c.err != nil:
			err = os.NewSyscallError("write", c.err)
		case c.finSent:
			err = os.NewSyscallError("write", syscall.EPIPE)
		case !c.writeDeadline.IsZero() && !time.Now().Before(c.writeDeadline):
			err = os.ErrDeadlineExceeded
		case (c.writing && !owner) || c.host.machine.paused:
			// Wait for the other Write, or for Resume.
		default:
			c.writing = true
			owner = true
			if room := min(maxUnread-h.unread, len(b)-done); room > 0 {
				c.host.machine.sent.Writes++
				c.host.machine.sent.StreamBytes += int64(room)
				h.sendLocked(segment{data: append([]byte(nil), b[done:done+room]...)})
				done += room
			}
		}

		wroteAll := done == len(b) && (owner || len(b) == 0)
		finished := err != nil || wroteAll
		if finished && owner {
			c.writing = false
			c.changed.wake()
		}

		changed := c.changed.wait()
		until := c.writeDeadline
		n.mu.Unlock()
		if err != nil {
			return done, c.fail("write", err)
		}
		if finished {
			return done, nil
		}
		awaitUntil(changed, until)
	}
}

// CloseWrite sends a FIN. The stream can still be read.
func (c *conn) CloseWrite() error {
	c.net.mu.Lock()
	defer c.net.mu.Unlock()
	if c.closed {
		return c.fail("close", net.ErrClosed)
	}
	c.sendFINLocked()
	return nil
}

func (c *conn) sendFINLocked() {
	if !c.finSent && c.err == nil {
		c.finSent = true
		c.out.sendLocked(segment{})
	}
}

// Close sends a FIN after the data that was written, and discards unread data. Data that arrives
// later causes a reset at the peer.
func (c *conn) Close() error {
	c.net.mu.Lock()
	defer c.net.mu.Unlock()
	if c.closed {
		return c.fail("close", net.ErrClosed)
	}

	c.closed = true
	c.sendFINLocked()
	c.in.readerClosed = true
	c.in.arrived = nil
	c.changed.wake()
	c.releaseLocked()
	return nil
}

// killLocked closes this end as the death of its process would. It discards outgoing data and sends
// a reset, unless the path is cut.
func (c *conn) killLocked() {
	if c.closed {
		return
	}

	c.closed = true
	c.finSent = true
	c.in.readerClosed = true
	c.in.arrived = nil
	c.out.dropLocked()

	if c.err == nil && c.net.passesTCPLocked(c.out.from, c.out.to) {
		c.out.sendLocked(segment{rst: true})
	}
	c.changed.wake()
	c.releaseLocked()
}

func (c *conn) LocalAddr() net.Addr  { return c.local }
func (c *conn) RemoteAddr() net.Addr { return c.remote }

func (c *conn) SetDeadline(t time.Time) error      { return c.setDeadlines(&t, &t) }
func (c *conn) SetReadDeadline(t time.Time) error  { return c.setDeadlines(&t, nil) }
func (c *conn) SetWriteDeadline(t time.Time) error { return c.setDeadlines(nil, &t) }

func (c *conn) setDeadlines(read, write *time.Time) error {
	c.net.mu.Lock()
	defer c.net.mu.Unlock()
	if c.closed {
		return c.fail("set", net.ErrClosed)
	}

	if read != nil {
		c.readDeadline = *read
	}
	if write != nil {
		c.writeDeadline = *write
	}
	c.changed.wake()
	return nil
}
