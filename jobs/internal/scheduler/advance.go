package scheduler

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/nines-go/nines/jobs/internal/store"
)

// changes collects what one transaction writes, so that its schedules share their statements.
type changes struct {
	slots    []store.Slot
	runs     int      // the slots that are not skipped
	replace  []string // the schedules whose live jobs are cancelled
	advances []store.Advance
}

// advance inserts the due slots of schedules and moves their next due times by compare-and-set.
// Together with the unique index on slots, that keeps concurrent schedulers from losing or
// duplicating a slot.
func (s *Scheduler) advance(ctx context.Context, tx *store.Store, all []dueSchedule) (inserted int, replaced []int64, err error) {
	var exclusive []string
	for _, due := range all {
		if due.row.Overlap != OverlapAllow {
			exclusive = append(exclusive, due.row.Name)
		}
	}
	live, err := tx.Schedules().WithLiveJobs(ctx, exclusive)
	if err != nil {
		return 0, nil, err
	}

	var batch changes
	for _, due := range all {
		if len(batch.slots) >= tickRows {
			break // The rest stay due.
		}
		batch.add(due.row, s.planOf(due), slices.Contains(live, due.row.Name))
	}

	if replaced, err = tx.Schedules().ReplaceLive(ctx, batch.replace); err != nil {
		return 0, nil, err
	}
	if err := tx.Schedules().InsertSlots(ctx, batch.slots, all[len(all)-1].now.UnixMicro()); err != nil {
		return 0, nil, err
	}

	ok, err := tx.Schedules().AdvanceSchedules(ctx, batch.advances)
	if err == nil && !ok {
		err = errTaken
	}
	return batch.runs, replaced, err
}

// planOf applies a schedule's rule for catching up, and logs the slots that it misses.
func (s *Scheduler) planOf(due dueSchedule) plan {
	c := due.row
	policy := catchUp{skip: c.CatchUp == CatchUpSkip, n: int(c.CatchMax)}
	p := planSlots(due.rule, due.loc, policy, time.Duration(c.DeadlineUS)*time.Microsecond, time.UnixMicro(c.NextUS), due.now)
	if missed := p.passed + len(p.skipped); missed > 0 {
		s.log.Warn("jobs: skipped missed slots", "schedule", c.Name, "missed", missed, "unrecorded", p.passed, "andMore", p.more)
	}
	return p
}

// add applies a schedule's rule for overlaps to its plan. live says whether it has an unfinished job.
func (b *changes) add(c *store.Schedule, p plan, live bool) {
	b.slots = append(b.slots, slotsAt(c, p.skipped, store.Slot{Skipped: "missed"})...)

	held := false
	switch {
	case len(p.run) == 0 || c.Overlap == OverlapAllow:
	case live && c.Overlap == OverlapSkip:
		b.slots = append(b.slots, slotsAt(c, p.run, store.Slot{Skipped: "the one before it has not finished"})...)
		p.run = nil
	case live && c.Overlap == OverlapReplace:
		b.replace = append(b.replace, c.Name)
		held = true
	default:
		held = live || len(p.run) > 1
	}

	b.slots = append(b.slots, slotsAt(c, p.run, store.Slot{Held: held})...)
	b.runs += len(p.run)

	last := c.NextUS
	for _, at := range slices.Concat(p.skipped, p.run) {
		last = max(last, at.UnixMicro())
	}
	b.advances = append(b.advances, store.Advance{Schedule: c, NextUS: slotUS(p.next), LastUS: last})
}

// slotsAt returns a copy of slot for each due time.
func slotsAt(c *store.Schedule, times []time.Time, slot store.Slot) (slots []store.Slot) {
	slot.Schedule = c
	for _, at := range times {
		slot.DueUS = at.UnixMicro()
		slot.RunUS = at.UnixMicro()

		jitter := c.JitterUS
		if c.DeadlineUS > 0 {
			slot.DeadlineUS = slot.DueUS + c.DeadlineUS
			timeToStart := min(c.DeadlineUS/2, time.Minute.Microseconds())
			jitter = min(jitter, c.DeadlineUS-timeToStart)
		}
		if jitter > 0 {
			slot.RunUS += rand.Int64N(jitter)
		}

		slots = append(slots, slot)
	}
	return slots
}
