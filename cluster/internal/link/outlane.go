package link

import (
	"encoding/binary"
	"sync"
)

const (
	chunkSize       = 64 << 10
	maxUnfragmented = chunkSize - headerSize // largest payload that is sent without fragmenting
)

// chunk holds whole encoded frames of one lane. The writer sends directly from it, and it is kept
// until all its frames are acknowledged. Its bytes never change while it is in a lane or pinned, so
// the writer reads them without a lock. It returns to the pool once it is freed and unpinned.
type chunk struct {
	buf         []byte
	first, next uint64 // the chunk holds the sequences [first, next)
	start       uint64 // offset of buf[0] in the lane
	waste       int    // unused bytes at the end, too few for the following frame
	pins        int    // writes in progress that read buf
	freed       bool
}

var chunks = sync.Pool{New: func() any { return &chunk{buf: make([]byte, 0, chunkSize)} }}

func (c *chunk) free() {
	c.freed = true
	c.release()
}

func (c *chunk) release() {
	if c.freed && c.pins == 0 {
		*c = chunk{buf: c.buf[:0]}
		chunks.Put(c)
	}
}

// outLane is the sending half of one lane: the queue of unacknowledged frames, and the position up
// to which they have been written to the current connection. It is guarded by peer.mu. Offsets
// count the lane's encoded bytes from the start of the session.
//
// The chunks always hold every frame with a sequence in (acked, nextSeq). The send position never
// passes limit, and only rewind moves it back.
type outLane struct {
	lane     Lane
	chunks   []*chunk
	nextSeq  uint64 // sequence of the next frame to be queued
	end      uint64 // offset after the last queued frame
	acked    uint64 // highest acknowledged sequence
	retained int    // bytes in chunks, plus their waste, plus reservations

	sendChunk, sendOffset int    // the send position is chunks[sendChunk].buf[sendOffset]
	sent                  uint64 // highest offset written to any connection
	limit                 uint64 // the credit: the offset up to which the peer allows writing
	maxInFlight           uint64 // bound on written bytes that are still retained; 0 means none

	pace  pacing
	busy  bool      // a granted waiter is appending its frames
	queue []*waiter // posts that wait to be granted, oldest first
}

// waiter is a post in postSlow. It is granted, and ready is closed, when it is first in the queue,
// the lane is not busy and its room is reserved.
type waiter struct {
	size     int
	reserved bool // size is already counted in outLane.retained
	granted  bool
	ready    chan struct{}
}

func newOutLane(l Lane) outLane {
	o := outLane{lane: l, nextSeq: 1, pace: pacing{window: minPaceWindow}}
	if l == Bulk {
		o.maxInFlight = minBulkInFlight
	}
	return o
}

// Bytes in a connection's buffers, which hold megabytes, cannot be overtaken by other lanes. Bulk
// therefore keeps at most minBulkInFlight bytes in flight, or the bytes that bulkRate sends in one
// round trip if that is more.
const (
	minBulkInFlight = 512 << 10
	bulkRate        = 200 << 20 // bytes per second
)

// encodedSize returns the total size of the frames that carry a payload of n bytes.
func encodedSize(n int) int {
	if n <= maxUnfragmented {
		return headerSize + n
	}
	n += 4 // the length in the first fragment
	return n + (n+maxUnfragmented-1)/maxUnfragmented*headerSize
}

// allocFrame adds a frame of n bytes to the end of the queue, uses up one sequence number and
// returns the bytes for the caller to fill.
func (o *outLane) allocFrame(n int) []byte {
	var tail *chunk
	if len(o.chunks) > 0 {
		tail = o.chunks[len(o.chunks)-1]
	}
	if tail == nil || len(tail.buf)+n > cap(tail.buf) {
		if tail != nil {
			tail.waste = cap(tail.buf) - len(tail.buf)
			o.retained += tail.waste
		}
		tail = chunks.Get().(*chunk)
		tail.first = o.nextSeq
		tail.next = o.nextSeq
		tail.start = o.end
		o.chunks = append(o.chunks, tail)
	}

	at := len(tail.buf)
	tail.buf = tail.buf[:at+n]
	tail.next++
	o.nextSeq++
	o.end += uint64(n)
	return tail.buf[at : at+n]
}

// appendUnfragmented queues parts, whose total length n is at most maxUnfragmented, as one frame.
func (o *outLane) appendUnfragmented(n int, parts [][]byte) {
	seq := o.nextSeq
	b := o.allocFrame(headerSize + n)
	putHeader(b, header{typeData, flagCritical | flagSequenced, o.lane, seq}, n)
	b = b[headerSize:]
	for _, p := range parts {
		b = b[copy(b, p):]
	}
}

// unqueuedPayload tracks the part of a large payload that has not been queued yet.
type unqueuedPayload struct {
	parts     [][]byte
	remaining int
	begun     bool
}

// appendFragment queues the next fragment of a large payload and reports whether more remain.
func (o *outLane) appendFragment(f *unqueuedPayload) bool {
	typ := typeNext
	prefix := 0
	if !f.begun {
		typ = typeFirst
		prefix = 4
	}
	n := min(f.remaining, maxUnfragmented-prefix)

	seq := o.nextSeq
	b := o.allocFrame(headerSize + prefix + n)
	putHeader(b, header{typ, flagCritical | flagSequenced, o.lane, seq}, prefix+n)
	b = b[headerSize:]
	if !f.begun {
		binary.BigEndian.PutUint32(b, uint32(f.remaining))
		b = b[4:]
		f.begun = true
	}

	f.remaining -= n
	for len(b) > 0 {
		copied := copy(b, f.parts[0])
		b = b[copied:]
		f.parts[0] = f.parts[0][copied:]
		if len(f.parts[0]) == 0 {
			f.parts = f.parts[1:]
		}
	}
	return f.remaining > 0
}

// gather appends about quantum bytes of sendable frames to bufs and advances the send position. It
// pins their chunks and appends those to pinned; the caller unpins them after writing.
func (o *outLane) gather(bufs [][]byte, pinned []*chunk, quantum int) ([][]byte, []*chunk) {
	for quantum > 0 && o.sendChunk < len(o.chunks) {
		c := o.chunks[o.sendChunk]
		end := len(c.buf)
		limit := o.sendLimit()
		if c.start+uint64(end) > limit {
			end = c.endWithin(o.sendOffset, limit)
		}

		if end > o.sendOffset {
			bufs = append(bufs, c.buf[o.sendOffset:end])
			pinned = append(pinned, c)
			c.pins++
			quantum -= end - o.sendOffset
			o.sendOffset = end
			o.sent = max(o.sent, c.start+uint64(end))
		}

		// Stop at the limit, or in the last chunk, to which more frames may be added.
		if end < len(c.buf) || o.sendChunk == len(o.chunks)-1 {
			break
		}
		o.sendChunk++
		o.sendOffset = 0
	}
	return bufs, pinned
}

// sendLimit returns the offset up to which frames may be written. The lane must have a chunk.
func (o *outLane) sendLimit() uint64 {
	if o.maxInFlight == 0 {
		return o.limit
	}
	return min(o.limit, o.chunks[0].start+o.maxInFlight)
}

// sendable reports whether gather would return a frame.
func (o *outLane) sendable() bool {
	if o.sendChunk >= len(o.chunks) {
		return false
	}

	c := o.chunks[o.sendChunk]
	at := o.sendOffset
	if at == len(c.buf) {
		if o.sendChunk == len(o.chunks)-1 {
			return false
		}
		c = o.chunks[o.sendChunk+1]
		at = 0
	}
	return c.endWithin(at, o.sendLimit()) > at
}

// endWithin returns the index in c.buf after the last whole frame that starts at index at or later
// and ends within the lane offset limit. It returns at if there is no such frame.
func (c *chunk) endWithin(at int, limit uint64) int {
	for at < len(c.buf) {
		size := 4 + int(binary.BigEndian.Uint32(c.buf[at:]))
		if c.start+uint64(at+size) > limit {
			break
		}
		at += size
	}
	return at
}

// ack records that the peer has all frames up to seq, frees the chunks that hold no later frame,
// and returns the number of bytes freed. It ignores a stale or impossible seq.
func (o *outLane) ack(seq uint64) int {
	if seq <= o.acked || seq >= o.nextSeq {
		return 0
	}
	o.acked = seq

	freed := 0
	n := 0
	for n < len(o.chunks) && o.chunks[n].next <= seq+1 {
		freed += len(o.chunks[n].buf) + o.chunks[n].waste
		o.chunks[n].free()
		o.chunks[n] = nil
		n++
	}
	if n == 0 {
		return 0
	}

	if n == len(o.chunks) {
		o.chunks = o.chunks[:0]
	} else {
		o.chunks = o.chunks[n:]
	}
	if o.sendChunk < n {
		o.sendChunk = 0
		o.sendOffset = 0
	} else {
		o.sendChunk -= n
	}

	o.retained -= freed
	o.resumePaced()
	return freed
}

// canResumeAt reports whether sending can continue at the sequence expect. It cannot if the peer
// has already acknowledged that frame, or expects one beyond the next to be queued.
func (o *outLane) canResumeAt(expect uint64) bool { return expect > o.acked && expect <= o.nextSeq }

// rewind moves the send position to the frame with the sequence expect, which must satisfy
// canResumeAt. It returns the number of bytes that will be retransmitted.
func (o *outLane) rewind(expect uint64) (retransmittedBytes uint64) {
	o.sendChunk = 0
	o.sendOffset = 0
	for i, c := range o.chunks {
		if expect >= c.next && i < len(o.chunks)-1 {
			continue
		}

		// Skip the frames of this chunk that the peer has. Each starts with its length.
		at := 0
		for seq := c.first; seq < expect && at < len(c.buf); seq++ {
			at += 4 + int(binary.BigEndian.Uint32(c.buf[at:]))
		}
		o.sendChunk = i
		o.sendOffset = at
		if from := c.start + uint64(at); from < o.sent {
			retransmittedBytes = o.sent - from
		}
		break
	}
	return retransmittedBytes
}

// drop discards all queued frames, acknowledged or not.
func (o *outLane) drop() {
	for _, c := range o.chunks {
		c.free()
	}
	o.chunks = nil
	o.sendChunk = 0
	o.sendOffset = 0
	o.retained = 0
}
