package jobs

import (
	"sync/atomic"
	"time"
)

// idleness is the promoter's finding that no job is ready or running. The other services then leave
// out their own polls, so that an idle Runner looks for work with one statement. The finding
// expires, so they do not depend on a promoter that hangs.
type idleness struct{ at atomic.Pointer[time.Time] }

// record stores the result of a query that began at the given time, and returns the previous one.
func (i *idleness) record(idle bool, began time.Time) (was bool) {
	if !idle {
		return i.at.Swap(nil) != nil
	}
	// The next query is probably as slow as this one, and must not cause the others meanwhile.
	next := time.Now().Add(min(2*time.Since(began), maxRest))
	return i.at.Swap(&next) != nil
}

// covers reports whether the finding is recent enough to replace a poll with the given interval.
func (i *idleness) covers(interval time.Duration) bool {
	// The promoter renews the finding at the same interval, and its round may begin a little late.
	grace := interval / 4

	at := i.at.Load()
	return at != nil && time.Since(*at)-interval < grace
}
