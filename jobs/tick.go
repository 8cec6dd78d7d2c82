package jobs

import (
	"context"
	"time"

	"github.com/nines-go/nines/internal/backoff"
)

// scheduleLoop schedules while this process leads, or always without a Leader.
func (r *Runner) scheduleLoop(ctx context.Context) {
	lead := func(ctx context.Context, term uint64) error {
		r.scheduling.Store(true)
		kick(r.kickBeat)
		r.log.Debug("jobs: this process schedules", "term", term)
		defer func() {
			r.scheduling.Store(false)
			kick(r.kickBeat)
		}()
		r.loop(ctx, "schedule", r.kickTick, r.tick)
		return ctx.Err()
	}
	if r.cfg.Leader == nil {
		_ = lead(ctx, 0)
		return
	}
	for n := 0; ctx.Err() == nil; n++ {
		err := r.cfg.Leader.LeadFenced(ctx, lead)
		if ctx.Err() != nil {
			return
		}
		if n == 5 { // an Elector returns only when it is closed, which is normal shortly before a shutdown
			r.log.Warn("jobs: Config.Leader keeps failing, so this process does not schedule", "error", err)
		} else {
			r.log.Debug("jobs: leadership ended", "error", err)
		}
		if !pause(ctx, backoff.Delay(min(n, 5), 20*time.Millisecond, time.Second)) {
			return
		}
	}
}

func (r *Runner) tick(ctx context.Context) (time.Duration, error) {
	return r.scheduler.Tick(ctx, r.times.answer/4)
}

// ticked announces the changes of a tick.
func (r *Runner) ticked(inserted int, replaced []int64) {
	if inserted > 0 {
		r.counters.slots.Add(int64(inserted))
		r.wake(topicDue)
	}
	for _, id := range replaced {
		r.sendCancel(id)
	}
}

// register writes the schedules that this process has not written yet.
func (r *Runner) register(ctx context.Context) (time.Duration, error) {
	wrote, err := r.scheduler.Flush(ctx)
	if wrote {
		r.wake(topicTick)
	}
	return time.Hour, err
}

// enabled returns errDisabled for a slot whose schedule is disabled on this node.
func (r *Runner) enabled(ctx context.Context, e *execution) error {
	if e.schedule != "" && e.dueUS != 0 && !r.scheduler.Enabled(ctx, e.schedule) {
		return errDisabled
	}
	return nil
}
