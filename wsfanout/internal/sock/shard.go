package sock

import (
	"context"
	"runtime"
	"sync"
	"sync/atomic"
	"time"
)

const (
	sliceLen  = 32                     // sockets of the bulk lane that are written before the direct lane is looked at again
	turnTime  = 250 * time.Microsecond // after which a worker lets other goroutines run, and the network be looked at
	lagFirst  = time.Millisecond       // until a socket that took nothing is tried again; doubles with each try that was in vain
	corkTime  = 4 * time.Millisecond   // the longest that Cork delays a pass
	lagLevels = 9                      // up to 256 ms
	keepLists = 8192                   // empty lists that are kept for later
	longList  = 64                     // frames; longer lists are not kept
)

// Lane is how urgent a frame is. What goes to few sockets is not held up by what goes to many.
type Lane uint8

const (
	Direct Lane = iota
	Bulk
)

// shard is one worker and the sockets that have something to write.
type shard struct {
	wake   chan struct{}
	corked *atomic.Bool // of the pool

	mu      sync.Mutex
	lanes   [2][]*Socket
	bufs    [][]*Frame // empty lists
	stopped bool       // the pool starts no more goroutines

	// of the worker alone
	taken   [2][]*Socket
	next    [2]int // in taken
	spare   [][]*Frame
	lag     [lagLevels][]*Socket // whose kernel buffer is full
	due     [lagLevels]time.Time
	again   []*Socket
	scratch []byte
	joined  []*Frame // the frames that scratch holds
	timer   *time.Timer
	uncork  time.Time // when a delayed pass begins at the latest; zero if there is none
}

func newShard(corked *atomic.Bool) *shard {
	return &shard{wake: make(chan struct{}, 1), corked: corked}
}

// A Turn is how long a goroutine that serves many has had its processor.
type Turn struct{ begun time.Time }

// Begin is for when the goroutine has waited.
func (t *Turn) Begin() { t.begun = time.Now() }

// Yield lets others run when the turn is over. It takes both of its ways. After runtime.Gosched alone there is always something to run, and the runtime
// then looks at the network only every 10 ms. After a sleep alone the sleeper comes before all who wait for this processor, for as long.
func (t *Turn) Yield() {
	if time.Since(t.begun) > turnTime {
		time.Sleep(time.Microsecond)
		runtime.Gosched()
		t.Begin()
	}
}

// push queues a socket for the worker, and returns an empty list when there is one and it needs one.
func (h *shard) push(s *Socket, l Lane, needy bool) (buf []*Frame) {
	h.mu.Lock()
	h.lanes[l] = append(h.lanes[l], s)
	first := len(h.lanes[l]) == 1
	if n := len(h.bufs); needy && n > 0 {
		buf, h.bufs = h.bufs[n-1], h.bufs[:n-1]
	}
	h.mu.Unlock()
	if first {
		signal(h.wake)
	}
	return buf
}

func (h *shard) run(ctx context.Context) {
	h.timer = time.NewTimer(time.Hour)
	defer h.timer.Stop()
	var turn Turn
	for ctx.Err() == nil {
		h.take()
		h.write(Direct, len(h.taken[Direct]))
		h.write(Bulk, sliceLen)
		h.retry(time.Now())
		if h.next[Bulk] < len(h.taken[Bulk]) || h.waiting() {
			turn.Yield()
			continue
		}
		if cap(h.scratch) > 1<<20 {
			h.scratch, h.joined = nil, nil // one large burst must not be kept for ever
		}
		select {
		case <-h.wake: // more has come meanwhile: the turn goes on
			turn.Yield()
			continue
		default:
		}
		select {
		case <-ctx.Done():
		case <-h.wake:
		case <-h.nextTry():
		}
		turn.Begin()
	}
}

// take moves what others have queued to the worker.
func (h *shard) take() {
	h.mu.Lock()
	defer h.mu.Unlock()
	for l := range h.lanes {
		if h.next[l] == len(h.taken[l]) && (Lane(l) == Direct || !h.delayLocked()) {
			h.taken[l], h.lanes[l], h.next[l] = h.lanes[l], h.taken[l][:0], 0
		}
	}
	if n := min(len(h.spare)-sliceLen, keepLists-len(h.bufs)); n > 0 {
		k := len(h.spare) - n
		h.bufs = append(h.bufs, h.spare[k:]...)
		clear(h.spare[k:])
		h.spare = h.spare[:k]
	}
}

// delayLocked reports whether the next pass over the bulk lane should wait for more frames.
func (h *shard) delayLocked() bool {
	if len(h.lanes[Bulk]) > 0 && h.corked.Load() {
		if h.uncork.IsZero() {
			h.uncork = time.Now().Add(corkTime)
		}
		if time.Now().Before(h.uncork) {
			return true
		}
	}
	h.uncork = time.Time{}
	return false
}

// waiting reports whether sockets were queued for the bulk lane during the last pass.
func (h *shard) waiting() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return len(h.lanes[Bulk]) > 0 && h.uncork.IsZero()
}

func (h *shard) write(l Lane, n int) {
	for ; n > 0 && h.next[l] < len(h.taken[l]); n-- {
		s := h.taken[l][h.next[l]]
		h.taken[l][h.next[l]] = nil
		h.next[l]++
		s.write(h, l)
	}
}

// list returns an empty list.
func (h *shard) list() []*Frame {
	n := len(h.spare)
	if n == 0 {
		return make([]*Frame, 0, 8)
	}
	b := h.spare[n-1]
	h.spare[n-1], h.spare = nil, h.spare[:n-1]
	return b
}

// give takes a list back.
func (h *shard) give(b []*Frame) {
	if cap(b) > 0 && cap(b) <= longList && len(h.spare) < keepLists {
		clear(b)
		h.spare = append(h.spare, b[:0])
	}
}

// later puts a socket that the kernel takes nothing for on the list of those that are tried again: polled, as that costs no memory for a socket
// that stands still for long.
func (h *shard) later(s *Socket) {
	k := s.level
	if len(h.lag[k]) == 0 {
		h.due[k] = time.Now().Add(lagFirst << k)
	}
	h.lag[k] = append(h.lag[k], s)
}

// retry writes to the sockets whose time has come.
func (h *shard) retry(now time.Time) {
	for k := range h.lag {
		if len(h.lag[k]) == 0 || now.Before(h.due[k]) {
			continue
		}
		h.again, h.lag[k] = h.lag[k], h.again[:0]
		h.due[k] = now.Add(lagFirst << k)
		for i, s := range h.again {
			h.again[i] = nil
			s.tryAgain(h, now)
		}
	}
}

// nextTry fires when a retry or a delayed pass is due.
func (h *shard) nextTry() <-chan time.Time {
	first := h.uncork
	for k := range h.lag {
		if len(h.lag[k]) > 0 && (first.IsZero() || h.due[k].Before(first)) {
			first = h.due[k]
		}
	}
	if first.IsZero() {
		return nil
	}
	h.timer.Reset(max(0, time.Until(first)))
	return h.timer.C
}

// join returns the bytes of the frames. Sockets of one topic mostly wait for the same frames: then the bytes are those of the last call.
func (h *shard) join(frames []*Frame, off int) []byte {
	if len(frames) == 1 {
		return frames[0].b[off:]
	}
	if same(h.joined, frames) {
		return h.scratch[off:]
	}
	h.scratch = h.scratch[:0]
	for _, f := range frames {
		h.scratch = append(h.scratch, f.b...)
	}
	h.joined = append(h.joined[:0], frames...)
	return h.scratch[off:]
}

func same(a, b []*Frame) bool {
	if len(a) != len(b) {
		return false
	}
	for i := range a {
		if a[i] != b[i] {
			return false
		}
	}
	return true
}
