package sqllink

import (
	"errors"
	"io"
	"math"
	"net/netip"
	"time"
)

const (
	window     = 4 << 20                // the limit of a channel's unacknowledged bytes
	ackDelay   = 500 * time.Millisecond // how long an acknowledgement waits for a row to ride on
	ackTimeout = 4 * time.Second
	// A channel that has been idle for reuseTimeout gets no new traffic, because its peer closes it
	// at about the same time as this process, after idleTimeout.
	reuseTimeout = 20 * time.Second
	idleTimeout  = 30 * time.Second
	// maxLooseFrames limits the bytes of the datagrams that wait for a channel's next row.
	maxLooseFrames = 8 << 10
)

var (
	errReset     = errors.New("the peer has closed its stream through the database")
	errRowsLost  = errors.New("the database has lost rows of the stream")
	errSuspended = errors.New("the byte budget for links through the database is exhausted")
	errNoAck     = errors.New("the peer does not read the database")
)

// channel is this process's end of a channel. Endpoint.mu guards all its fields.
type channel struct {
	peer          netip.AddrPort
	in, out       int64 // the values of the channel column of the peer's rows and of this side's
	mailbox       int64 // the peer's mailbox if this side opens the channel, and 0 otherwise
	created       time.Time
	used          time.Time     // when the last row was sent or read
	wrote         time.Time     // when the last row was sent
	statementTime time.Duration // how long a statement takes at the peer

	openingDue bool // the opening row has not been sent yet
	open       bool // a row from the peer has arrived
	pushes     bool // the last one had flagPushes

	streams     map[uint64]*stream
	nextStream  uint64 // even on the side that has opened the channel, and odd on the other
	looseFrames []byte // frames that belong to no stream in streams
	urgent      bool   // the next row must not wait

	sent     int64     // the number of the last row sent
	unacked  []sentRow // the rows with frames that the peer has not acknowledged
	inFlight int       // their size
	waiting  time.Time // the start of the current wait for the peer; zero if there is none

	read, deleted int64     // the numbers of the last row read and of the last one deleted
	bytesToAck    int       // the bytes read since the last acknowledgement
	ackBy         time.Time // when an acknowledgement is due; zero if none is
}

type sentRow struct {
	seq  int64
	size int
}

func (c *channel) addStream(e *Endpoint, id uint64) *stream {
	s := &stream{e: e, c: c, id: id}
	s.changed.L = &e.mu
	c.streams[id] = s
	return s
}

// responsive reports whether the peer has opened the channel and is not late with acknowledgements.
func (c *channel) responsive(now time.Time) bool {
	return c.open && (c.waiting.IsZero() || now.Sub(c.waiting) < 3*ackDelay)
}

// backlog returns the number of the streams that may send data, and their bytes.
func (c *channel) backlog() (streams, bytes int) {
	if c.inFlight >= window {
		return 0, 0
	}

	for _, s := range c.streams {
		if n := s.out.Len(); n > 0 {
			streams++
			bytes += n
		}
	}
	return streams, bytes
}

// due reports whether the channel has something to send.
func (c *channel) due(now time.Time) bool {
	ackIsDue := !c.ackBy.IsZero() && !now.Before(c.ackBy)
	if c.openingDue || len(c.looseFrames) > 0 || ackIsDue {
		return true
	}

	for _, s := range c.streams {
		canSendData := s.out.Len() > 0 && c.inFlight < window
		canSendClose := s.out.Len() == 0 && s.closed
		if canSendData || canSendClose {
			return true
		}
	}
	return false
}

// nextRow returns the channel's next row, with at most share bytes from each stream. ok is false
// if it would carry nothing.
func (c *channel) nextRow(flags byte, share int, now time.Time) (r row, ok bool) {
	b := encodeHeader(flags, c.read)
	header := len(b)
	b = append(b, c.looseFrames...)
	c.looseFrames = nil

	if c.inFlight >= window {
		share = 0
	}
	for _, s := range c.streams {
		b = s.appendFramesLocked(b, share)
	}

	if len(b) == header && (c.ackBy.IsZero() || now.Before(c.ackBy)) {
		return row{}, false
	}

	c.sent++
	c.used = now
	c.wrote = now

	// The header acknowledges all rows that were read.
	c.bytesToAck = 0
	c.ackBy = time.Time{}

	if len(b) > header {
		c.unacked = append(c.unacked, sentRow{c.sent, len(b)})
		c.inFlight += len(b)
		if c.waiting.IsZero() {
			c.waiting = now
		}
	}
	return row{c.out, c.sent, b}, true
}

// receive records the peer's next row, and passes its frames to the streams and to e. An error
// means that the channel must be closed.
func (c *channel) receive(e *Endpoint, r row, now time.Time) (flags byte, err error) {
	if r.seq != c.read+1 {
		return 0, errRowsLost
	}
	m, err := parseMessage(r.data)
	if err != nil {
		return 0, err
	}

	progress := !c.open // The peer's first row responds to the opening.
	c.open = true
	c.read = r.seq
	c.used = now
	c.pushes = m.flags&flagPushes != 0
	c.statementTime = statementTimeOf(m.flags)

	// Acknowledged rows leave the window, and the wait for the others starts again.
	for len(c.unacked) > 0 && c.unacked[0].seq <= m.ack {
		c.inFlight -= c.unacked[0].size
		c.unacked = c.unacked[1:]
		progress = true
	}
	if len(c.unacked) == 0 {
		c.waiting = time.Time{}
	} else if progress {
		c.waiting = now
	}

	// Only a row with frames needs an acknowledgement.
	if len(m.frames) > 0 {
		c.bytesToAck += len(r.data)
		if c.bytesToAck >= window/4 {
			c.ackBy = now
			c.urgent = true
		} else if c.ackBy.IsZero() {
			c.ackBy = now.Add(ackDelay)
		}
	}

	for _, f := range m.frames {
		c.handleFrame(e, f)
	}
	if m.flags&flagLast != 0 {
		return 0, errReset
	}
	return m.flags, nil
}

// handleFrame applies one frame from the peer. It closes a new stream that nobody accepts, and one
// whose reader has fallen too far behind.
func (c *channel) handleFrame(e *Endpoint, f frame) {
	switch s := c.streams[f.stream]; {
	case f.kind == frameDatagram:
		select {
		case e.datagrams <- datagram{f.data, Addr(c.peer)}:
		default: // datagrams may be lost
		}
	case s == nil && f.kind == frameOpen:
		s = c.addStream(e, f.stream)
		select {
		case e.accepted <- s:
		default:
			s.closed = true
		}
	case s == nil:
	case f.kind == frameClose:
		s.endLocked(io.EOF)
	case f.kind != frameData || s.closed:
	case s.in.Len() > maxUnread:
		c.looseFrames = frame{frameClose, s.id, nil}.append(c.looseFrames)
		s.endLocked(errReset)
	default:
		s.in.Write(f.data)
		s.changed.Broadcast()
	}
}

// leftovers returns the rows of a closed channel that may still be in the table.
func (c *channel) leftovers() []span {
	spans := []span{{c.in, c.deleted + 1, math.MaxInt64}, {c.out, 1, c.sent}}
	if !c.open {
		spans = append(spans, span{c.mailbox, c.out, c.out})
	}
	return spans
}

// lastRow returns the row that informs the peer that this side has closed the channel.
func (c *channel) lastRow() row { return row{c.out, c.sent + 1, encodeHeader(flagLast, c.read)} }
