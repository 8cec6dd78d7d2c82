package sock

import (
	"slices"
	"time"
)

// write is one pass of the shard worker.
func (s *Socket) write(h *shard, l Lane) {
	s.mu.Lock()
	s.lanes[l] = false
	switch {
	case s.state != queued: // the other lane came first
		s.mu.Unlock()
	case len(s.pending) == 0:
		s.nextLocked(h)
		s.unlock()
	default:
		s.passLocked(h)
	}
}

// tryAgain is a pass over a socket that the kernel took nothing for.
func (s *Socket) tryAgain(h *shard, now time.Time) {
	s.mu.Lock()
	if s.state != lagging {
		s.mu.Unlock()
		return
	}
	if now.Sub(s.stuck) > s.pool.cfg.WriteTimeout {
		s.mu.Unlock()
		s.cut()
		s.mu.Lock()
		s.failLocked(h)
		s.unlock()
		return
	}
	s.passLocked(h)
}

// passLocked writes the list once, and releases the lock.
func (s *Socket) passLocked(h *shard) {
	frames, off := s.pending, s.off
	s.pending, s.off = h.list(), 0
	s.inHand, s.dropped, s.urgent = true, false, false
	s.mu.Unlock()
	b := h.join(frames, off)
	n, err := s.raw.TryWrite(b)
	s.mu.Lock()
	defer s.unlock()
	s.inHand = false
	s.bytes -= n
	switch {
	case err != nil:
		h.give(frames)
		s.failLocked(h)
	case n == len(b):
		h.give(frames)
		s.level, s.stuck = 0, time.Time{}
		s.nextLocked(h)
	default:
		s.lagLocked(h, frames, off+n, n > 0)
	}
}

// lagLocked puts back what the kernel did not take, and has it tried again.
func (s *Socket) lagLocked(h *shard, frames []*Frame, n int, some bool) {
	if later := s.pending; len(later) == 0 && !s.dropped && s.state == lagging && !some {
		s.pending, s.off = frames, n // as it was
		h.give(later)
	} else {
		s.putBackLocked(frames, n)
		h.give(frames)
		h.give(later)
	}
	if len(s.pending) == 0 {
		s.nextLocked(h)
		return
	}
	if some || s.state != lagging {
		s.level, s.stuck = 0, time.Now()
	} else if s.level < lagLevels-1 {
		s.level++
	}
	s.state, s.stalled = lagging, true
	h.later(s)
}

// putBackLocked returns to the list what was not written of frames, of which n bytes were. When the list was dropped meanwhile, only the rest of the
// frame that the client has seen the beginning of goes back. The list is as long as it must be: it may have to wait for long.
func (s *Socket) putBackLocked(frames []*Frame, n int) {
	i := 0
	for n >= len(frames[i].b) {
		n -= len(frames[i].b)
		i++
	}
	rest := frames[i:]
	s.off = n
	if s.dropped {
		keep := 0
		if s.off > 0 {
			keep = 1
		}
		for _, f := range rest[keep:] {
			s.bytes -= len(f.b)
		}
		rest = rest[:keep]
	}
	all := make([]*Frame, 0, len(rest)+len(s.pending))
	s.pending = append(append(all, rest...), s.pending...)
}

func (s *Socket) nextLocked(h *shard) {
	if len(s.pending) > 0 {
		l := Bulk
		if s.urgent {
			l = Direct
		}
		s.startLocked(l)
		return
	}
	if h != nil {
		h.give(s.pending)
	}
	s.pending, s.state = nil, idle
}

func (s *Socket) failLocked(h *shard) {
	s.off = 0
	s.dropLocked()
	s.state, s.pending, s.bytes = idle, nil, 0
	s.markClosingLocked()
	s.closeConn()
}

// catchUp writes with blocking until nothing is left.
func (s *Socket) catchUp() {
	var buf []byte
	for {
		s.mu.Lock()
		if len(s.pending) == 0 {
			s.nextLocked(nil)
			s.unlock()
			return
		}
		buf = buf[:0]
		i := 0
		for ; i < len(s.pending) && (i == 0 || len(buf)+len(s.pending[i].b) <= chunk); i++ {
			buf = append(buf, s.pending[i].b...)
		}
		s.pending, s.stuck = slices.Delete(s.pending, 0, i), time.Now()
		s.mu.Unlock()

		s.nc.SetWriteDeadline(time.Now().Add(s.pool.cfg.WriteTimeout))
		_, err := s.nc.Write(buf)
		if err == nil {
			err = s.nc.SetWriteDeadline(time.Time{})
		}
		s.mu.Lock()
		s.wroteLocked(len(buf))
		if err != nil {
			s.failLocked(nil)
			s.unlock()
			return
		}
		s.unlock()
	}
}
