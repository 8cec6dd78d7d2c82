package filestore

import (
	"time"
)

// Stats holds a store's counters since it was opened.
type Stats struct {
	Puts, Gets, Stats, Deletes, Lists, Appends, Copies int64 // calls

	Failures int64 // failed calls, other than fs.ErrNotExist, fs.ErrExist and ErrPrecondition
	BytesIn  int64 // content bytes written
	BytesOut int64 // content bytes read

	PutTime time.Duration // total time in Put, including waits for the source
	GetTime time.Duration // total time in Get, up to the first byte

	Capabilities Capabilities

	// Only sqlstore measures these, for all its files and at least every 10 minutes. UnusedBytes
	// counts old versions and unfinished uploads, each rounded up to 512 KiB.
	StoredBytes, UnusedBytes int64
}

// Stats returns the current counters.
func (s *Store) Stats() Stats {
	return Stats{
		Puts:         s.puts.Load(),
		Gets:         s.gets.Load(),
		Stats:        s.stats.Load(),
		Deletes:      s.deletes.Load(),
		Lists:        s.lists.Load(),
		Appends:      s.appends.Load(),
		Copies:       s.copies.Load(),
		Failures:     s.failures.Load(),
		BytesIn:      s.bytesIn.Load(),
		BytesOut:     s.bytesOut.Load(),
		PutTime:      time.Duration(s.putTime.Load()),
		GetTime:      time.Duration(s.getTime.Load()),
		Capabilities: s.driver.Capabilities(),
		StoredBytes:  s.usage().Stored,
		UnusedBytes:  s.usage().Unused,
	}
}
