package scheduler

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// unparsed tracks the due schedules that this process cannot parse. They stay due, so every tick
// meets them again.
type unparsed struct {
	met atomic.Int64 // how often a tick has met one

	mu     sync.Mutex
	logged map[string]bool // the causes that have been logged after since
	since  time.Time
}

// reportUnparsed logs each cause once a minute.
func (s *Scheduler) reportUnparsed(name string, cause error) {
	u := &s.unparsed
	u.met.Add(1)

	u.mu.Lock()
	if time.Since(u.since) >= time.Minute {
		u.logged = map[string]bool{}
		u.since = time.Now()
	}
	logged := u.logged[cause.Error()]
	u.logged[cause.Error()] = true
	u.mu.Unlock()

	if !logged {
		s.log.Error("jobs: cannot parse a stored schedule", "schedule", name, "error", cause)
	}
}

// untilSlotAfter returns the time until the first slot after a time, and at most one poll.
func (s *Scheduler) untilSlotAfter(ctx context.Context, us int64) (time.Duration, error) {
	due, now, err := s.store.Schedules().SlotAfter(ctx, us)
	if err != nil || due == 0 {
		return s.poll, err
	}
	return time.Duration(min(max(due-now, 0), s.poll.Microseconds())) * time.Microsecond, nil
}
