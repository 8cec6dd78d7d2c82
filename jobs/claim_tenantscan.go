package jobs

import (
	"context"
	"slices"
	"time"

	"github.com/nines-go/nines/jobs/internal/store"
)

const (
	minCensus = 32     // the tenants that must be passed over for a census to pay
	maxCensus = 10_000 // bounds its memory
)

// census is the result of one lap over the tenants of a queue in which many cannot run, because
// they have used up their rates or have only other kinds. While it lasts, the claimer visits only
// the rest, and the tenants of the jobs that have been enqueued since.
//
// A job that becomes ready in another way has no new ID. The census therefore ends when this
// process learns of such a change, and otherwise within a poll.
type census struct {
	opens    map[string]time.Time // when each tenant may run; nil if there is no census
	newestID int64
	changes  int64     // notifier.changes at its start
	usedAt   time.Time // when a round last relied on it, or zero
	expires  time.Time
	next     time.Time // the earliest start of another, which limits them to a fifth of the time
}

// nextTurns returns about n tenants in turn, and whether no others can run.
func (c *claimer) nextTurns(ctx context.Context, queue string, r *rotation, n int) (turns []store.Turn, whole bool, err error) {
	s := &r.census
	if s.opens != nil && s.changes == c.changes.Load() && time.Now().Before(s.expires) {
		if turns, err = c.turnsFromCensus(ctx, queue, r); turns != nil || err != nil {
			return turns, true, err
		}
	}
	s.opens = nil
	turns, whole, err = c.store.Tenants().Turns(ctx, queue, r.last, c.yielding.keeps(queue, c.kinds), n, c.times.census)
	if err != nil || whole || !c.running || 4*countOpen(turns) > len(turns) || time.Now().Before(s.next) {
		return turns, whole, err
	}
	began := time.Now()
	changes := c.changes.Load()
	newestID, err := c.store.Tenants().NewestID(ctx)
	if err == nil {
		turns, whole, err = c.store.Tenants().Turns(ctx, queue, r.last, c.yielding.keeps(queue, c.kinds), maxCensus, c.times.census)
	}
	took := time.Since(began)
	*s = census{
		newestID: newestID,
		changes:  changes,
		expires:  time.Now().Add(min(20*took, c.poll)),
		next:     began.Add(5 * took),
	}
	if open := countOpen(turns); err == nil && whole && open <= maxTurns && len(turns)-open >= minCensus {
		s.opens = map[string]time.Time{"": {}, r.served: {}}
		s.note(turns)
	}
	return turns, whole, err
}

// turnsFromCensus returns nil if the census no longer helps.
func (c *claimer) turnsFromCensus(ctx context.Context, queue string, r *rotation) ([]store.Turn, error) {
	s := &r.census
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
	slices.Sort(tenants)
	i, found := slices.BinarySearch(tenants, r.last)
	if found {
		i++
	}
	turns, err := c.store.Tenants().TurnsOf(ctx, queue, slices.Concat(tenants[i:], tenants[:i]), c.yielding.keeps(queue, c.kinds))
	s.note(turns)
	s.usedAt = now
	return turns, err
}

func (s *census) note(turns []store.Turn) {
	now := time.Now()
	for _, t := range turns {
		if t.Wait > 0 {
			s.opens[t.Tenant] = now.Add(t.Wait)
		} else if !t.Empty {
			s.opens[t.Tenant] = time.Time{}
		}
	}
}

// wait returns the time until a tenant may run that the last round has left out.
func (s *census) wait() time.Duration {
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
