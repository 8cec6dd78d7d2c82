package lease

import "sync"

// shared holds values that exist only while they have users. It lets Mutex values that were created
// separately share one resource.
type shared[V any] struct {
	mu      sync.Mutex
	entries map[any]*entry[V]
}

type entry[V any] struct {
	value V
	users int
}

// join returns the value for key, and calls create for the first user. Unless it fails, the caller
// must call leave.
func (s *shared[V]) join(key any, create func() (V, error)) (V, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	e := s.entries[key]
	if e == nil {
		v, err := create()
		if err != nil {
			return v, err
		}
		if s.entries == nil {
			s.entries = map[any]*entry[V]{}
		}
		e = &entry[V]{value: v}
		s.entries[key] = e
	}
	e.users++
	return e.value, nil
}

// get returns the value for key, or the zero value, without making the caller a user.
func (s *shared[V]) get(key any) (v V) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if e := s.entries[key]; e != nil {
		v = e.value
	}
	return v
}

// leave calls destroy if the caller was the last user. Neither create nor destroy may block.
func (s *shared[V]) leave(key any, destroy func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	e := s.entries[key]
	e.users--
	if e.users == 0 {
		delete(s.entries, key)
		destroy()
	}
}
