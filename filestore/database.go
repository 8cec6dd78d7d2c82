package filestore

import "github.com/nines-go/nines/filestore/internal/usage"

// inDatabase reports whether the store's checks are statements on the application's database.
func (s *Store) inDatabase() bool {
	_, ok := s.location.driver.(usage.Meter)
	return ok
}

// usage returns the measurements of a store in the database, and zero for any other store.
func (s *Store) usage() usage.Reading {
	if m, ok := s.location.driver.(usage.Meter); ok {
		return m.Usage()
	}
	return usage.Reading{}
}
