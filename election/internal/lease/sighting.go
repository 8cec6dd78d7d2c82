package lease

import (
	"sync"
	"time"

	"github.com/nines-go/nines/election/internal/core"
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
	// rows has, by name, the mutexes whose holder may have died.
	rows map[string]watch

	// These are used only on MySQL; see excludesFailback.
	tenure   tenure
	canceled bool // a call that seemed to have the time to watch its row has ended early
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
	}
	return time.Since(last.since)
}

// tenure returns what beginTenure and noteCanceled have recorded.
func (s *sightingSet) tenure(pool any) (t tenure, canceled bool) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if last := s.pools[pool]; last != nil {
		return last.tenure, last.canceled
	}
	return tenure{}, false
}

func (s *sightingSet) beginTenure(pool any, identity string, t tenure) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.sightingLocked(pool, identity).tenure = t
}

func (s *sightingSet) noteCanceled(pool any) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if last := s.pools[pool]; last != nil {
		last.canceled = true
	}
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
