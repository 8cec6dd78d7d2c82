package jobs

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/nines-go/nines/internal/backoff"
	"github.com/nines-go/nines/jobs/internal/store"
)

const (
	tickBatch = 100 // schedules in one transaction
	tickRows  = 500 // slots in one transaction, and those of the schedule that exceeds it: after a long absence it must not take for ever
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
		r.log.Debug("jobs: leadership ended", "error", err)
		if !pause(ctx, backoff.Delay(min(n, 5), 20*time.Millisecond, time.Second)) {
			return
		}
	}
}

var errTaken = errors.New("another scheduler was here first")

// tick inserts the slots that are due, and returns the time until the next one is.
func (r *Runner) tick(ctx context.Context) (time.Duration, error) {
	due, now, err := r.store.NextSlot(ctx)
	if err != nil {
		return 0, err
	}
	if due == 0 {
		return r.cfg.Poll, nil
	}
	if due > now {
		return min(time.Duration(min(due-now, r.cfg.Poll.Microseconds()))*time.Microsecond, r.cfg.Poll), nil
	}
	if r.apart.Load() {
		return r.tickApart(ctx)
	}
	moved, err := r.tickThose(ctx, "", tickBatch)
	if err != nil {
		r.apart.Store(true)
		return 0, err
	}
	if !moved { // others hold the rows, or a newer version must read them
		return min(r.cfg.Poll, 50*time.Millisecond), nil
	}
	return 0, nil
}

// tickApart gives each schedule that is due a transaction of its own, after a tick that failed: one whose slot the database refuses, or that takes too
// long, must not keep the others from going on.
func (r *Runner) tickApart(ctx context.Context) (time.Duration, error) {
	names, err := r.store.DueSchedules(ctx)
	if err != nil {
		return 0, err
	}
	var faults []error
	for _, name := range names {
		one, stop := context.WithTimeout(ctx, r.times.answer/4)
		if _, err := r.tickThose(one, name, 1); err != nil {
			faults = append(faults, fmt.Errorf("schedule %q: %w", name, err))
		}
		stop()
	}
	if len(faults) == 0 {
		r.apart.Store(false)
	}
	return 0, errors.Join(faults...)
}

// tickThose inserts the due slots of up to limit schedules in one transaction, and reports whether there were any.
func (r *Runner) tickThose(ctx context.Context, name string, limit int) (moved bool, err error) {
	var inserted int
	var replaced []int64
	err = r.store.InTx(ctx, func(tx *store.Store) error {
		inserted, replaced, moved = 0, nil, false
		rows, now, err := tx.LockDueSchedules(ctx, name, limit)
		if err != nil {
			return err
		}
		written := 0
		for i := 0; i < len(rows) && written < tickRows; i++ { // the rest is due still
			n, rowsOf, cancelled, err := r.advance(ctx, tx, &schedule{Schedule: rows[i]}, now)
			written += rowsOf
			switch {
			case errors.Is(err, errRule):
				continue
			case err != nil:
				return err
			}
			moved = true
			inserted += n
			replaced = append(replaced, cancelled...)
		}
		return nil
	})
	if errors.Is(err, errTaken) {
		return true, nil
	}
	if err != nil {
		return false, err
	}
	if inserted > 0 {
		r.counters.slots.Add(int64(inserted))
		r.wake(topicDue)
	}
	for _, id := range replaced {
		r.sendCancel(id)
	}
	return moved, nil
}

var errRule = errors.New("the row is not understood")

// advance inserts the due slots of one schedule and moves its next due time, by compare-and-set: with the unique slot that is all that
// keeps any number of schedulers from losing or doubling one.
func (r *Runner) advance(ctx context.Context, tx *store.Store, s *schedule, now int64) (inserted, written int, replaced []int64, err error) {
	spec, loc, catchUp, err := s.rule()
	if err != nil {
		r.log.Error("jobs: a schedule's row is not understood by this process", "schedule", s.Name, "error", err)
		return 0, 0, nil, errRule
	}
	p := planSlots(spec, loc, catchUp, time.Duration(s.DeadlineUS)*time.Microsecond, time.UnixMicro(s.NextUS), time.UnixMicro(now))
	if missed := p.passed + len(p.skipped); missed > 0 {
		r.log.Warn("jobs: slots were missed and do not run", "schedule", s.Name, "missed", missed, "unrecorded", p.passed, "andMore", p.more)
	}
	written = len(p.skipped) + len(p.run)
	for _, at := range p.skipped {
		if err := r.insertSlot(ctx, tx, s, at, "missed", false); err != nil {
			return 0, 0, nil, err
		}
	}
	held := false
	if len(p.run) > 0 && s.Overlap != overlaps[OverlapAllow] {
		live, err := tx.CountLive(ctx, s.Name)
		if err != nil {
			return 0, 0, nil, err
		}
		switch {
		case live > 0 && s.Overlap == overlaps[OverlapSkip]:
			for _, at := range p.run {
				if err := r.insertSlot(ctx, tx, s, at, "the one before it has not finished", false); err != nil {
					return 0, 0, nil, err
				}
			}
			p.run = nil
		case live > 0 && s.Overlap == overlaps[OverlapReplace]:
			if replaced, err = tx.ReplaceLive(ctx, s.Name); err != nil {
				return 0, 0, nil, err
			}
			held = true
		default:
			held = live > 0 || len(p.run) > 1
		}
	}
	for _, at := range p.run {
		if err := r.insertSlot(ctx, tx, s, at, "", held); err != nil {
			return 0, 0, nil, err
		}
	}
	last := s.NextUS
	for _, at := range append(p.skipped, p.run...) {
		last = max(last, at.UnixMicro())
	}
	ok, err := tx.AdvanceSchedule(ctx, &s.Schedule, slotUS(p.next), last)
	if err == nil && !ok {
		err = errTaken
	}
	return len(p.run), written, replaced, err
}

// insertSlot inserts one slot, with why it is skipped or "".
func (r *Runner) insertSlot(ctx context.Context, tx *store.Store, s *schedule, at time.Time, skipped string, held bool) error {
	due := at.UnixMicro()
	run := due
	if s.JitterUS > 0 {
		run += rand.Int64N(s.JitterUS)
	}
	deadline := int64(0)
	if s.DeadlineUS > 0 {
		deadline = due + s.DeadlineUS
		run = min(run, deadline)
	}
	return tx.InsertSlot(ctx, &s.Schedule, store.Slot{DueUS: due, RunUS: run, DeadlineUS: deadline, Skipped: skipped, Held: held})
}
