package config

// Role returns "configuration", which identifies this component to nines.Run and the console.
func (*Store[T]) Role() string { return "configuration" }

// Attached reports whether Attach has been called. The console attaches a Store that is not.
func (s *Store[T]) Attached() bool { return s.node.Load() != nil }
