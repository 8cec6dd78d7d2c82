package sqlconn

import "sync"

// A CallSet is a selection of calls that can be canceled together. The zero value is ready to use.
type CallSet struct {
	mu    sync.Mutex
	calls map[*Call]bool
}

// Add includes a call until it is removed.
func (s *CallSet) Add(c *Call) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.calls == nil {
		s.calls = map[*Call]bool{}
	}
	s.calls[c] = true
}

// Remove undoes Add.
func (s *CallSet) Remove(c *Call) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.calls, c)
}

// CancelAll is like InFlight.CancelAll for the calls of the set.
func (s *CallSet) CancelAll(cause error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for c := range s.calls {
		c.abort(cause)
	}
}
