package jobs

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/nines-go/nines/jobs/internal/store"
)

// slotPromoter makes the jobs ready that have waited for an older job of their schedule. That locks
// the schedule, so it runs beside the promoter, which must not wait for such a lock. It sends no
// query unless the promoter has seen such a job.
type slotPromoter struct {
	*env
	notifier *notifier

	wakeup, wakePromoter, wakeClaimer signal

	pending    atomic.Pointer[store.Pending] // what the promoter has last seen; may be nil
	nextSearch time.Time                     // see store.Promotions.Promote
}

// notify passes on what the promoter has seen.
func (s *slotPromoter) notify(pending store.Pending) {
	s.pending.Store(&pending)
	if pending.SlotsDue {
		s.wakeup.send()
	}
}

// run promotes jobs until ctx ends.
func (s *slotPromoter) run(ctx context.Context) {
	s.loop(ctx, "promote slots", s.wakeup, func(ctx context.Context) (time.Duration, error) {
		_, again, err := s.promote(ctx)
		if again {
			s.wakePromoter.send()
		}
		return time.Hour, err
	})
}

// promote makes a batch of jobs ready. It returns their number, and whether the promoter has to
// look again at once.
func (s *slotPromoter) promote(ctx context.Context) (n int, again bool, err error) {
	pending := s.pending.Load()
	if pending == nil || !pending.SlotsDue {
		return 0, false, nil
	}

	n, more, err := s.store.Promotions().PromoteSlots(ctx, pending.Now, &s.nextSearch)
	s.notifier.changes.Add(1)
	s.wakeClaimer.send() // Another node may have been faster.
	if n > 0 {
		s.notifier.broadcast(topicWake)
	}

	mayHaveLeftEvents := n > 0 && pending.Rules // The jobs of a paused queue do.
	return n, more || mayHaveLeftEvents, err
}
