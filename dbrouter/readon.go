package dbrouter

// readOn records a plain read on s, so that later reads of the session are no older.
func (tr *track) readOn(s *source) {
	if s.role == roleMaster || s.role != roleRead && tr.last.Load() != s {
		tr.saw()
	}
}
