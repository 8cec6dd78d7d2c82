package bus

import (
	"sync"
	"time"
)

// claimAfter is how long a page may lose conflicts before its writer claims the journal.
const claimAfter = interval / 4

// A claim lets the page that has waited longest be appended next. Without it, a busy hub near the
// broker would win every conditional append against a distant one. A claim expires after interval,
// because its hub may have failed.
type claim struct {
	mu    sync.Mutex
	since time.Time // when the page of the claim began to wait
	until time.Time // when the claim expires
}

// observe handles a page of a writer that has claimed the journal. Storing the page ends the claim.
func (c *claim) observe(waited time.Duration, stored bool) {
	c.mu.Lock()
	defer c.mu.Unlock()

	now := time.Now()
	if since := now.Add(-waited); stored {
		c.until = time.Time{}
	} else if now.After(c.until) || since.Before(c.since) {
		c.since = since
		c.until = now.Add(interval)
	}
}

// precedes reports whether a page that began to wait at the given time must give way.
func (c *claim) precedes(began time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return time.Now().Before(c.until) && c.since.Before(began)
}
