package link

import (
	"encoding/binary"
	"errors"
	"sync"
	"sync/atomic"
)

// inLane is the receiving half of one lane. The connection's reader adds whole frames, and the
// lane's deliverLoop, which outlives connections, removes them. Adding never blocks; the credit
// bounds the buffer.
type inLane struct {
	consumed atomic.Uint64 // bytes of the lane that have been handled
	granted  atomic.Uint64 // the highest credit sent to the peer

	taker     Taker       // if nil, Config.OnFrame is used
	fragments reassembler // owned by deliverLoop; the reader may inspect it while that is idle

	mu     sync.Mutex
	blocks []*block
	idle   bool // deliverLoop is waiting on wake
	wake   chan struct{}
}

// block holds whole frames that wait for their handler.
type block struct{ buf []byte }

const blockSize = readSize // the frames from one read normally fit in one block

var blocks = sync.Pool{New: func() any { return &block{buf: make([]byte, 0, blockSize)} }}

func (b *block) free() {
	if cap(b.buf) == blockSize {
		b.buf = b.buf[:0]
		blocks.Put(b)
	}
}

// add copies whole frames to the buffer and wakes deliverLoop.
func (in *inLane) add(frames []byte) {
	in.mu.Lock()
	var tail *block
	if n := len(in.blocks); n > 0 {
		tail = in.blocks[n-1]
	}
	if tail == nil || len(tail.buf)+len(frames) > cap(tail.buf) {
		if len(frames) <= blockSize {
			tail = blocks.Get().(*block)
		} else {
			tail = new(block)
		}
		in.blocks = append(in.blocks, tail)
	}
	tail.buf = append(tail.buf, frames...)

	wake := in.idle
	in.idle = false
	in.mu.Unlock()
	if wake {
		in.wake <- struct{}{} // never blocks: only one signal is sent per idle period
	}
}

// swap waits for buffered frames and returns them, and reuses empty as the new buffer. It returns
// nil if end is closed and no frames are buffered.
func (in *inLane) swap(empty []*block, end <-chan struct{}) []*block {
	for {
		in.mu.Lock()
		if len(in.blocks) > 0 {
			full := in.blocks
			in.blocks = empty[:0]
			in.mu.Unlock()
			return full
		}
		in.idle = true
		in.mu.Unlock()

		select {
		case <-in.wake:
		case <-end:
			// If frames arrived just before the end, add has cleared idle and sends its signal.
			in.mu.Lock()
			idle := in.idle
			in.mu.Unlock()
			if idle {
				return nil
			}
			<-in.wake
		}
	}
}

// deliverLoop delivers the payloads of one lane until the link is finished. It then still delivers
// the buffered frames, because a peer that leaves gracefully has seen them acknowledged. It
// abandons them only if the Mesh is stopping.
func (p *peer) deliverLoop(lane Lane) {
	in := &p.in[lane]
	var list []*block
	for {
		list = in.swap(list, p.done)
		if list == nil {
			return
		}

		for i, b := range list {
			list[i] = nil
			// The reader has validated the frame headers, so an error means that the peer sent
			// inconsistent fragments.
			if err := p.deliverBlock(lane, b.buf); err != nil {
				p.m.log.Error("link: malformed payload, session ends", "peer", p.id, "lane", lane, "error", err)
				p.abandon()
				return
			}
			if p.m.stopping.Load() {
				return
			}
			b.free()
		}
	}
}

// deliverBlock delivers the payloads that the frames in b complete, and returns their credit.
func (p *peer) deliverBlock(lane Lane, b []byte) error {
	in := &p.in[lane]
	pending := 0 // bytes handled but not yet passed to consume

	// Flush must run after an error too, because the Taker may hold a lock from Take until Flush.
	defer func() {
		if in.taker != nil {
			in.taker.Flush()
		}
		p.consume(lane, uint64(pending))
	}()

	for len(b) > 0 && !p.m.stopping.Load() {
		h, payload, size, err := parseFrame(b)
		if err != nil {
			return err
		}

		// A fragment yields a payload only if it is the last one.
		if h.typ != typeData || in.fragments.total != 0 {
			if payload, err = in.fragments.add(h.typ, payload); err != nil {
				return err
			}
		}

		if payload != nil {
			payload = payload[:len(payload):len(payload)]
			switch {
			case in.taker == nil:
				p.m.cfg.OnFrame(p.id, lane, payload)
			case !in.taker.Take(payload):
				in.taker.Handle(payload)
			}
			if h.typ != typeData {
				in.fragments.reset()
			}
		}

		b = b[size:]
		pending += size
		if pending >= consumeStep {
			p.consume(lane, uint64(pending))
			pending = 0
		}
	}
	return nil
}

// deliverOrQueue is called by the reader with consecutive frames of one lane. If the lane is idle
// and has a Taker, it delivers as many as the Taker accepts, which saves a copy and a goroutine
// switch. It queues the rest for deliverLoop.
func (p *peer) deliverOrQueue(lane Lane, frames []byte) {
	in := &p.in[lane]
	if in.taker != nil && in.isIdle() {
		taken := 0
		for taken < len(frames) && in.fragments.total == 0 {
			h, payload, size, err := parseFrame(frames[taken:])
			if err != nil || h.typ != typeData || !in.taker.Take(payload[:len(payload):len(payload)]) {
				break
			}
			taken += size
		}
		in.taker.Flush()
		p.consume(lane, uint64(taken))
		frames = frames[taken:]
	}

	if len(frames) > 0 {
		in.add(frames)
	}
}

// isIdle reports whether deliverLoop is waiting for frames. Only the reader ends that wait, by
// calling add, so a true result stays valid for the reader.
func (in *inLane) isIdle() bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.idle && len(in.blocks) == 0
}

// consumeStep is how many bytes deliverBlock handles before it returns their credit.
const consumeStep = 16 << 10

// consume records n more handled bytes, and requests an ACK if that makes credit due.
func (p *peer) consume(lane Lane, n uint64) {
	p.in[lane].consumed.Add(n)
	if p.creditIsDue(lane) {
		p.requestAck()
	}
}

// creditIsDue reports whether an ACK would raise the peer's credit by a quarter of the window.
func (p *peer) creditIsDue(lane Lane) bool {
	in := &p.in[lane]
	window := uint64(p.m.cfg.Window)
	return in.consumed.Load()+window >= in.granted.Load()+window/4
}

// reassembler joins the fragments of a large payload. Its state survives reconnections.
type reassembler struct {
	buf   []byte
	total int // the size of the whole payload, or 0 between payloads
}

var errFragment = errors.New("fragment out of place")

// add processes the next frame of a lane and returns the payload that the frame completes, or nil.
func (a *reassembler) add(typ frameType, payload []byte) ([]byte, error) {
	switch typ {
	case typeData:
		if a.total != 0 {
			return nil, errFragment
		}
		return payload[:len(payload):len(payload)], nil

	case typeFirst:
		if a.total != 0 || len(payload) < 4 {
			return nil, errFragment
		}
		n := binary.BigEndian.Uint32(payload)
		if n > MaxPayload || int(n) <= len(payload)-4 {
			return nil, errFragment
		}
		a.total = int(n)
		a.buf = append(make([]byte, 0, a.total), payload[4:]...)
		return nil, nil

	case typeNext:
		if a.total == 0 || len(payload) == 0 || len(a.buf)+len(payload) > a.total {
			return nil, errFragment
		}
		a.buf = append(a.buf, payload...)
		if len(a.buf) < a.total {
			return nil, nil
		}
		return a.buf, nil
	}
	return nil, nil // a non-critical frame type of a later version
}

// reset releases the payload that add returned.
func (a *reassembler) reset() { *a = reassembler{} }
