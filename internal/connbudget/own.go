package connbudget

import "time"

// KeepOwn sets whether Do keeps a connection for s alone, whenever the lane has a spare one. The
// other parts then have no spare, so it suits a pool that the application cannot fill.
//
// It is for a part whose statements must go on while those of all others wait, as for a missing
// standby or for a processor. Those would otherwise take the whole lane and the rest of the pool.
func (s *Share) KeepOwn(on bool) {
	mu.Lock()
	defer mu.Unlock()
	s.wantsOwn = on
}

// retain reports whether s keeps c for its next statement. If not, the caller must end its use.
func (s *Share) retain(c *Conn) bool {
	mu.Lock()
	defer mu.Unlock()

	b := s.budget
	wanted := s.wantsOwn && s.own == nil && s.ctx.Err() == nil
	fit := c.inLane && c.Usable() && !c.retired
	// A slot stays empty while the server refuses connections. The others must then share this one,
	// unless their own are parked.
	othersHaveNone := b.waiting > 0 && b.kept < 2 && len(b.parked) == 0
	if !wanted || !fit || b.slots < 2 || othersHaveNone {
		return false
	}

	c.Reused = true
	s.own = c
	return true
}

// takeOwn returns the connection that s has retained, or nil.
func (s *Share) takeOwn() *Conn {
	mu.Lock()
	c := s.own
	s.own = nil
	mu.Unlock()

	if c == nil {
		return nil
	}
	if c.Replaced() {
		c.Discard()
		return nil
	}

	c.takenAt = time.Now()
	return c
}

func (s *Share) releaseOwn() {
	if c := s.takeOwn(); c != nil {
		c.Release()
	}
}
