package inbox

import (
	"bytes"
	"encoding/binary"
	"runtime"
	"slices"
	"sync"
)

const (
	smallPayload  = 8 << 10  // payloads up to this size share a chunk
	chunkBytes    = 64 << 10 // chunk size of a busy queue
	firstChunk    = 1 << 10
	releaseStep   = 16 << 10 // credit is released in steps of this size
	maxIdleSweeps = 4        // a queue stops after this many idle sweeps
)

// queue holds the unhandled messages from one sender to one topic. Its goroutine swaps the batch
// being filled for an empty one and handles the messages in order. Both batches reuse their memory,
// so a message costs one copy and no allocation.
type queue struct {
	from  string
	topic *topic
	wake  chan struct{}

	mu         sync.Mutex
	fill       batch
	idle       bool // the goroutine waits for wake
	ended      bool // the queue accepts no more messages
	idleSweeps int
}

// item is a queued message.
type item struct {
	payload     []byte
	id          uint64
	reply       func(response []byte, err error)
	credit      *Credit
	skipHandler bool // reply is called in place of the handler
}

// batch holds messages in arrival order. A small message that expects no response and uses the
// batch's credit is stored inline in a chunk. The others are stored in items.
type batch struct {
	count  int
	credit *Credit
	items  []item
	chunk  []byte   // being filled
	full   [][]byte // earlier chunks
}

// itemHeader is the size of an entry header. If its high 32 bits are zero, it is the length of the
// inline payload. Otherwise its low 32 bits are an index into items.
const itemHeader = 8

var chunkPool = sync.Pool{New: func() any { return new([chunkBytes]byte) }}

func newQueue(from string, t *topic) *queue {
	return &queue{from: from, topic: t, wake: make(chan struct{}, 1)}
}

// clonePayload copies b in pieces. A copy cannot be preempted, so a large one would stall the whole
// process whenever the garbage collector waits for it.
func clonePayload(b []byte) []byte {
	const maxCopy = 256 << 10
	if len(b) <= maxCopy {
		return bytes.Clone(b)
	}

	clone := make([]byte, 0, len(b))
	for piece := range slices.Chunk(b, maxCopy) {
		clone = append(clone, piece...)
		runtime.Gosched()
	}
	return clone
}

// add adds a message. It is copied unless owned.
func (x *batch) add(it item, owned bool) {
	if x.count == 0 {
		x.credit = it.credit
	}
	x.count++
	n := len(it.payload)
	expectsResponse := it.id != 0 || it.reply != nil
	if owned || n > smallPayload || expectsResponse || it.credit != x.credit {
		if !owned {
			it.payload = clonePayload(it.payload)
		}
		h := x.alloc(itemHeader)
		binary.LittleEndian.PutUint64(h, 1<<32|uint64(len(x.items)))
		x.items = append(x.items, it)
		return
	}

	b := x.alloc(itemHeader + n)
	binary.LittleEndian.PutUint64(b, uint64(n))
	copy(b[itemHeader:], it.payload)
}

// alloc returns n bytes at the end of the batch.
func (x *batch) alloc(n int) []byte {
	at := len(x.chunk)
	if at+n > cap(x.chunk) {
		x.grow(n)
		at = 0
	}
	x.chunk = x.chunk[:at+n]
	return x.chunk[at:]
}

// grow starts a chunk with room for n bytes. Sizes double up to chunkBytes, and only chunks of that
// size come from the pool.
func (x *batch) grow(n int) {
	if len(x.chunk) > 0 {
		x.full = append(x.full, x.chunk)
	}
	if size := max(2*cap(x.chunk), firstChunk, n); size < chunkBytes {
		x.chunk = make([]byte, 0, size)
		return
	}
	x.chunk = chunkPool.Get().(*[chunkBytes]byte)[:0]
}

// each calls fn for every message.
func (x *batch) each(fn func(it *item)) {
	var plain item
	for i := 0; i <= len(x.full); i++ {
		b := x.chunk
		if i < len(x.full) {
			b = x.full[i]
		}

		for len(b) > 0 {
			h := binary.LittleEndian.Uint64(b)
			b = b[itemHeader:]
			if h>>32 != 0 {
				fn(&x.items[uint32(h)])
				continue
			}
			plain = item{payload: b[:h:h], credit: x.credit}
			b = b[h:]
			fn(&plain)
		}
	}
}

// reset empties the batch for the next messages.
func (x *batch) reset() {
	clear(x.items)
	x.items = x.items[:0]
	x.chunk = x.chunk[:0]
	x.count = 0
	x.credit = nil

	for i, c := range x.full {
		if cap(c) == chunkBytes {
			chunkPool.Put((*[chunkBytes]byte)(c[:chunkBytes]))
		}
		x.full[i] = nil
	}
	x.full = x.full[:0]
}

// push adds a message. owned says that the payload need not be copied.
func (q *queue) push(m Message, owned bool) {
	q.mu.Lock()
	q.fill.add(item{payload: m.Payload, id: m.ID, reply: m.Reply, credit: m.Credit}, owned)
	q.unlockFilled()
}

// unlockFilled unlocks the queue and wakes its goroutine.
func (q *queue) unlockFilled() {
	wake := q.idle
	q.idle = false
	q.idleSweeps = 0
	q.mu.Unlock()
	if wake {
		q.wake <- struct{}{} // has room: the goroutine was idle
	}
}

func (q *queue) isIdle() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.idle
}

func (q *queue) waiting() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.fill.count
}

// end stops the goroutine once the queue is empty.
func (q *queue) end() {
	q.mu.Lock()
	q.ended = true
	q.unlockFilled()
}

// endIfIdle ends a queue that has had no work for a while.
func (q *queue) endIfIdle() bool {
	q.mu.Lock()
	q.idleSweeps++
	if !q.idle || q.idleSweeps < maxIdleSweeps {
		q.mu.Unlock()
		return false
	}
	q.ended = true
	q.unlockFilled()
	return true
}

// next waits for messages and swaps them into work. It returns false when the queue has ended.
func (q *queue) next(work *batch) bool {
	q.mu.Lock()
	for q.fill.count == 0 {
		if q.ended {
			q.mu.Unlock()
			return false
		}
		q.idle = true
		q.mu.Unlock()
		<-q.wake
		q.mu.Lock()
	}

	*work, q.fill = q.fill, *work
	q.mu.Unlock()
	return true
}

// run handles messages until the queue ends.
func (b *Inbox) run(q *queue) {
	var work batch
	var unreleased int64
	var credit *Credit
	handle := func(it *item) {
		b.call(q.from, q.topic, it)
		if it.credit != credit || unreleased >= releaseStep {
			credit.release(unreleased)
			credit = it.credit
			unreleased = 0
		}
		unreleased += Cost(q.topic.name, it.payload)
	}

	for q.next(&work) {
		work.each(handle)
		credit.release(unreleased)
		credit = nil
		unreleased = 0
		b.handled.Add(uint64(work.count))
		work.reset()
	}
}
