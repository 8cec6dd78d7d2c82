package jobs

import (
	"context"
	"slices"
	"time"

	"github.com/nines-go/nines/jobs/internal/store"
)

const (
	minSkippedTenants = 32     // how many tenants a scan must let the claimer skip, or it is not kept
	maxScannedTenants = 10_000 // bounds the memory of a scan
)

// A tenantScan is the result of one pass over all tenants of a queue. Many tenants may have ready
// jobs that cannot run, because they have used up their rate limits or have only other kinds. Each
// claim would have to pass over all of those. While a scan is valid, the claimer visits only the
// other tenants, and those of the jobs that have been enqueued since.
//
// The claimer finds such jobs by their higher IDs. A job that becomes ready in another way has no
// new ID, so the scan ends when this process learns of such a change, and otherwise within a poll.
type tenantScan struct {
	opens    map[string]time.Time // when each tenant may run; nil if there is no valid scan
	newestID int64                // the tenants of the jobs up to this ID have been looked at
	changes  int64                // notifier.changes at its start
	usedAt   time.Time            // when a round last relied on it, or zero
	expires  time.Time
	next     time.Time // the earliest start of another, which limits scans to a fifth of the time
}

// nextTurns returns about n tenants in the order of the rotation. whole reports that no other
// tenant can run.
func (c *claimer) nextTurns(ctx context.Context, queue string, r *rotation, n int) (turns []store.Turn, whole bool, err error) {
	s := &r.scan
	if s.opens != nil && s.changes == c.changes.Load() && time.Now().Before(s.expires) {
		if turns, err = c.turnsFromScan(ctx, queue, r); turns != nil || err != nil {
			return turns, true, err
		}
	}

	s.opens = nil
	turns, whole, err = c.store.Tenants().Turns(ctx, queue, r.last, c.handoff.kindsToClaim(queue, c.kinds), n, c.times.tenantScan)
	if err != nil || whole || !c.running {
		return turns, whole, err
	}

	// There are more tenants. A scan of all is worth its cost only if at most a quarter of these
	// can run.
	manyCanRun := 4*countOpen(turns) > len(turns)
	if manyCanRun || time.Now().Before(s.next) {
		return turns, false, nil
	}
	return c.scanTenants(ctx, queue, r)
}

// scanTenants is nextTurns for all tenants of the queue. It replaces r.scan.
func (c *claimer) scanTenants(ctx context.Context, queue string, r *rotation) (turns []store.Turn, whole bool, err error) {
	s := &r.scan
	began := time.Now()
	changes := c.changes.Load()
	newestID, err := c.store.Tenants().NewestID(ctx)
	if err == nil {
		turns, whole, err = c.store.Tenants().Turns(ctx, queue, r.last, c.handoff.kindsToClaim(queue, c.kinds), maxScannedTenants, c.times.tenantScan)
	}

	took := time.Since(began)
	*s = tenantScan{
		newestID: newestID,
		changes:  changes,
		expires:  time.Now().Add(min(20*took, c.poll)),
		next:     began.Add(5 * took),
	}

	// The scan is kept only if it is complete, one round can serve all tenants that may run, and
	// enough others can be skipped.
	if open := countOpen(turns); err == nil && whole && open <= maxTurns && len(turns)-open >= minSkippedTenants {
		s.opens = map[string]time.Time{"": {}, r.served: {}}
		s.note(turns)
	}
	return turns, whole, err
}

// turnsFromScan returns the tenants that may run now according to the scan, in the order of the
// rotation. It returns nil if the scan no longer helps.
func (c *claimer) turnsFromScan(ctx context.Context, queue string, r *rotation) ([]store.Turn, error) {
	s := &r.scan
	now := time.Now()
	tenants, newestID, all, err := c.store.Tenants().NewTenants(ctx, queue, s.newestID)
	if err != nil || !all {
		return nil, err
	}

	s.newestID = newestID
	for _, tenant := range tenants {
		if _, known := s.opens[tenant]; !known {
			s.opens[tenant] = time.Time{}
		}
	}

	tenants = nil
	for tenant, at := range s.opens {
		if !at.After(now) {
			tenants = append(tenants, tenant)
		}
	}
	if len(tenants) > maxTurns {
		return nil, nil
	}

	// The rotation continues after the tenant that had the last turn.
	slices.Sort(tenants)
	i, found := slices.BinarySearch(tenants, r.last)
	if found {
		i++
	}

	turns, err := c.store.Tenants().TurnsOf(ctx, queue, slices.Concat(tenants[i:], tenants[:i]), c.handoff.kindsToClaim(queue, c.kinds))
	s.note(turns)
	s.usedAt = now
	return turns, err
}

// note records when the tenants may run. It leaves out those without a job of this node's kinds.
func (s *tenantScan) note(turns []store.Turn) {
	now := time.Now()
	for _, t := range turns {
		if t.Wait > 0 {
			s.opens[t.Tenant] = now.Add(t.Wait)
		} else if !t.Empty {
			s.opens[t.Tenant] = time.Time{}
		}
	}
}

// wait returns the time until the scan expires or, if that is sooner, until a tenant may run that
// the last round has skipped.
func (s *tenantScan) wait() time.Duration {
	now := time.Now()
	first := s.expires
	for _, at := range s.opens {
		if at.After(s.usedAt) && at.Before(first) {
			first = at
		}
	}
	return max(first.Sub(now), time.Microsecond)
}

func countOpen(turns []store.Turn) (n int) {
	for _, t := range turns {
		if t.Open() {
			n++
		}
	}
	return n
}
