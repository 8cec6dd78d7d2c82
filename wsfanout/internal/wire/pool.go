package wire

// A Pool allocates the messages that every publish needs.
type Pool struct {
	Pubs    Slab[Pub]
	PubAcks Slab[PubAck]
	Reps    Slab[Rep]
	RepAcks Slab[RepAck]
	Lives   Slab[Live]
	Records Slab[Record]
}

// Reset reuses the memory of all messages. They stay valid until it is called.
func (p *Pool) Reset() {
	p.Pubs.Reset()
	p.PubAcks.Reset()
	p.Reps.Reset()
	p.RepAcks.Reset()
	p.Lives.Reset()
	p.Records.Reset()
}

// A Slab allocates values from arrays.
type Slab[T any] struct{ used []T }

const maxSlab = 512

// New returns a pointer to a zero value.
func (s *Slab[T]) New() *T {
	n := len(s.used)
	if n == cap(s.used) {
		s.used = make([]T, 0, min(2*n+1, maxSlab))
		n = 0
	}
	s.used = s.used[:n+1]
	return &s.used[n]
}

// Reset reuses the values that New has returned.
func (s *Slab[T]) Reset() {
	if len(s.used) > 0 {
		clear(s.used)
		s.used = s.used[:0]
	}
}
