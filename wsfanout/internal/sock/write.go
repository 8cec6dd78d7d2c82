package sock

import (
	"slices"
	"time"
)

// writeQueued is called by the worker when the socket's entry in lane l is due.
func (s *Socket) writeQueued(h *shard, l Lane) {
	s.mu.Lock()
	s.inLane[l] = false
	switch {
	case s.state != queued: // the entry in the other lane came first
		s.mu.Unlock()
	case len(s.pending) == 0:
		s.rescheduleLocked(h)
		s.unlockAndNotify()
	default:
		s.flushAndUnlock(h)
	}
}

// retryWrite is called by the worker when a lagging socket's backoff has passed. It aborts the
// socket after Config.WriteTimeout without progress.
func (s *Socket) retryWrite(h *shard, now time.Time) {
	s.mu.Lock()
	if s.state != lagging {
		s.mu.Unlock()
		return
	}

	if now.Sub(s.blockedSince) > s.pool.cfg.WriteTimeout {
		s.mu.Unlock()
		s.abort()
		s.mu.Lock()
		s.failLocked(h)
		s.unlockAndNotify()
		return
	}

	s.flushAndUnlock(h)
}

// flushAndUnlock tries once to write the whole queue. The caller holds s.mu, which is released
// during the write and on return.
func (s *Socket) flushAndUnlock(h *shard) {
	frames := s.pending
	off := s.written
	s.pending = h.getList()
	s.written = 0
	s.inFlight = true
	s.dropped = false
	s.urgent = false
	s.mu.Unlock()

	b := h.join(frames, off)
	n, err := s.raw.TryWrite(b)

	s.mu.Lock()
	defer s.unlockAndNotify()
	s.inFlight = false
	s.bytes -= n
	switch {
	case err != nil:
		h.putList(frames)
		s.failLocked(h)
	case n == len(b):
		h.putList(frames)
		s.backoffLevel = 0
		s.blockedSince = time.Time{}
		s.rescheduleLocked(h)
	default:
		s.backOffLocked(h, frames, off+n, n > 0)
	}
}

// backOffLocked requeues the frames of a partial write, of which n bytes are written, and schedules
// a retry. The backoff doubles unless the write made progress.
func (s *Socket) backOffLocked(h *shard, frames []*Frame, n int, progress bool) {
	if later := s.pending; len(later) == 0 && !s.dropped && s.state == lagging && !progress {
		s.pending = frames // nothing has changed, so keep the same slice
		s.written = n
		h.putList(later)
	} else {
		s.requeueLocked(frames, n)
		h.putList(frames)
		h.putList(later)
	}

	if len(s.pending) == 0 {
		s.rescheduleLocked(h)
		return
	}

	if progress || s.state != lagging {
		s.backoffLevel = 0
		s.blockedSince = time.Now()
	} else if s.backoffLevel < backoffLevels-1 {
		s.backoffLevel++
	}
	s.state = lagging
	s.stalled = true
	h.scheduleRetry(s)
}

// requeueLocked puts frames, without their first n bytes, back at the front of the queue. If the
// queue was dropped during the write, it keeps only a partly written frame. The new slice has no
// spare capacity, because a stalled socket may hold it for a long time.
func (s *Socket) requeueLocked(frames []*Frame, n int) {
	i := 0
	for n >= len(frames[i].b) {
		n -= len(frames[i].b)
		i++
	}

	rest := frames[i:]
	s.written = n
	if s.dropped {
		keep := 0
		if s.written > 0 {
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

// rescheduleLocked ends a write. It schedules another if the queue is not empty, and otherwise
// makes the socket idle. h is nil if the caller is not a shard's worker.
func (s *Socket) rescheduleLocked(h *shard) {
	if len(s.pending) > 0 {
		l := Bulk
		if s.urgent {
			l = Direct
		}
		s.scheduleLocked(l)
		return
	}

	if h != nil {
		h.putList(s.pending)
	}
	s.pending = nil
	s.state = idle
}

// failLocked discards the queue and closes the connection after a write has failed or timed out.
func (s *Socket) failLocked(h *shard) {
	s.written = 0
	s.dropLocked()
	s.state = idle
	s.pending = nil
	s.bytes = 0
	s.markClosingLocked()
	s.closeConn()
}

// writeBlocking does blocking writes until the queue is empty or a write fails.
func (s *Socket) writeBlocking() {
	var buf []byte
	for {
		s.mu.Lock()
		if len(s.pending) == 0 {
			s.rescheduleLocked(nil)
			s.unlockAndNotify()
			return
		}

		buf = buf[:0]
		i := 0
		for ; i < len(s.pending); i++ {
			if i > 0 && len(buf)+len(s.pending[i].b) > maxBlockingWrite {
				break
			}
			buf = append(buf, s.pending[i].b...)
		}
		s.pending = slices.Delete(s.pending, 0, i)
		s.blockedSince = time.Now()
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
			s.unlockAndNotify()
			return
		}
		s.unlockAndNotify()
	}
}
