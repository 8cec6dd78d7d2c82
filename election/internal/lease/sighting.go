package lease

import (
	"context"
	"sync"
	"time"

	"github.com/nines-go/nines/election/internal/core"
	"github.com/nines-go/nines/internal/connbudget"
)

// maxSightings bounds the pools that have a sighting, and the rows of each. Forgetting one is safe:
// its wait begins again.
const maxSightings = 1024

// sightings carries observations from one call of Lock or TryLock to the next, because a call's
// deadline may be shorter than the wait that they must prove. A pool has an entry only once one of
// its calls has had to wait in this way.
var sightings = sightingSet{pools: map[any]*sighting{}}

type sightingSet struct {
	mu    sync.Mutex
	pools map[any]*sighting // by connbudget.Key
}

// A sighting is what the mutexes of one pool have observed on one server.
type sighting struct {
	identity string
	// since is when the server first showed a row that another one has written, or zero.
	since time.Time
	// newest bounds the times, in milliseconds, of what other servers had written by then.
	newest uint64
	// rows has, by name, the mutexes whose holder may have died.
	rows map[string]watch
}

// A watch is the observation of one row that has not changed.
type watch struct {
	seen    core.Row
	since   time.Time // when seen was first read
	blocked bool      // a fenced transaction blocked the takeover of seen
}

// noteServer records a reading, and returns how long its server is known to have been the master in
// place of the one that wrote the row. The result is 0 if the server has written the row itself.
func (s *sightingSet) noteServer(pool any, o observation) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()

	if last := s.pools[pool]; last != nil && (last.identity != o.Identity || o.JustRestarted) {
		delete(s.pools, pool)
	}
	if o.Server == o.Identity || o.Identity == core.Standby || o.JustRestarted {
		return 0
	}

	last := s.sightingLocked(pool, o.Identity)
	if last.since.IsZero() {
		last.since = time.Now()
		last.newest = termAt(o.micros)
	}
	return time.Since(last.since)
}

// noteForeignWrite corrects the result of noteServer with that of lastForeignWrite. A write after the
// sighting began shows that another server has been the master meanwhile, so it begins again.
func (s *sightingSet) noteForeignWrite(pool any, o observation, millis uint64) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()

	last := s.pools[pool]
	if last == nil || last.identity != o.Identity || last.since.IsZero() {
		return 0
	}

	if millis > last.newest {
		last.since = time.Now()
		last.newest = max(millis, termAt(o.micros))
		clear(last.rows)
	}
	return time.Since(last.since)
}

// lastForeignWrite returns when a MySQL server other than identity last acquired a lease or renewed
// a mutex, in milliseconds by its own clock. A term is the time of its acquisition, but the term of
// sweptRow, which new rows inherit, trails the clock by sweepInterval.
func (s *Store) lastForeignWrite(ctx context.Context, identity string) (uint64, error) {
	const query = `SELECT CAST(COALESCE(MAX(GREATEST(term, CASE
			WHEN name=? OR beat=0 THEN term+?
			WHEN name LIKE 'mutex:%' AND holder LIKE '%@%'
				THEN expires_us DIV 1000 - CAST(SUBSTRING_INDEX(holder,'@',-1) AS SIGNED)
			ELSE 0 END)), 0) AS SIGNED)
		FROM nines_lease_beats WHERE server<>?`
	return withConn(ctx, s.pin, func(c *connbudget.Conn) (millis uint64, err error) {
		err = c.QueryRowContext(ctx, query, sweptRow, sweepInterval.Milliseconds(), identity).Scan(&millis)
		return millis, err
	})
}

// resume returns the watch that an earlier call has saved for exactly this row, or else a new one.
func (s *sightingSet) resume(pool any, name string, row core.Row) watch {
	s.mu.Lock()
	defer s.mu.Unlock()

	if last := s.pools[pool]; last != nil && last.rows[name].seen == row {
		return last.rows[name]
	}
	return watch{seen: row, since: time.Now()}
}

// save keeps w for later calls.
func (s *sightingSet) save(pool any, name string, w watch) {
	s.mu.Lock()
	defer s.mu.Unlock()

	putBounded(s.sightingLocked(pool, w.seen.Identity).rows, name, w)
}

// forget undoes save.
func (s *sightingSet) forget(pool any, name string) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if last := s.pools[pool]; last != nil {
		delete(last.rows, name)
	}
}

// sightingLocked returns the sighting of a pool, and creates it if there is none.
func (s *sightingSet) sightingLocked(pool any, identity string) *sighting {
	if s.pools[pool] == nil {
		putBounded(s.pools, pool, &sighting{identity: identity, rows: map[string]watch{}})
	}
	return s.pools[pool]
}

// putBounded sets m[key], and deletes arbitrary other entries beyond maxSightings.
func putBounded[K comparable, V any](m map[K]V, key K, value V) {
	m[key] = value
	for other := range m {
		if len(m) <= maxSightings {
			return
		}
		if other != key {
			delete(m, other)
		}
	}
}
