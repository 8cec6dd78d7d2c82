package jobs

import "time"

const (
	planWalk    = 2_000       // slots of a rule that are counted one by one: of a longer absence only the newest are looked at
	planSkipped = 100         // the newest missed slots get rows that say so; older ones are only counted
	skipGrace   = time.Minute // how late a slot of CatchUp Skip still runs: schedulers change in seconds
)

// plan is what one tick does about a due schedule.
type plan struct {
	run     []time.Time // slots to run, oldest first
	skipped []time.Time // slots that are not run, to be recorded
	passed  int         // older slots that are neither
	more    bool        // there were more of those than were counted
	next    time.Time   // the new next due time; zero: never again
}

// planSlots goes from slot to slot, never from now: what is due depends on nothing but the last slot and the database's clock. It is
// pure, so that any two schedulers that look at the same row mean the same slots. However long nobody scheduled, one tick is enough, and does
// no more than a bounded amount of work.
func planSlots(spec Spec, loc *time.Location, catchUp CatchUp, startDeadline time.Duration, next, now time.Time) plan {
	keep := max(catchUp.n, 1)
	var p plan
	due := make([]time.Time, 0, 8)
	for p.next = next; !p.next.IsZero() && !p.next.After(now) && len(due) < planWalk; p.next = spec.Next(p.next, loc) {
		due = append(due, p.next)
	}
	if !p.next.IsZero() && !p.next.After(now) {
		last := due[len(due)-1]
		newest := newestSlots(spec, loc, last, now, keep+planSkipped)
		p.more = newest[0].After(p.next)
		due = append(due, newest...)
		p.next = spec.Next(due[len(due)-1], loc)
	}
	cut := max(len(due)-keep, 0)
	p.passed = max(cut-planSkipped, 0)
	p.skipped = append(p.skipped, due[p.passed:cut]...)
	for _, at := range due[cut:] {
		late := now.Sub(at)
		switch {
		case startDeadline > 0 && late > startDeadline,
			catchUp.skip && startDeadline == 0 && late > skipGrace:
			p.skipped = append(p.skipped, at)
		default:
			p.run = append(p.run, at)
		}
	}
	return p
}

// newestSlots returns the slots after a time up to now: all of them, or the newest, n at least. It looks back from now over longer and longer
// spans: which slots a rule has does not depend on where one begins to look.
func newestSlots(spec Spec, loc *time.Location, after, now time.Time, n int) (due []time.Time) {
	for span := time.Hour; ; span *= 4 {
		from := now.Add(-span)
		if from.Before(after) || span > 100*365*24*time.Hour {
			from = after
		}
		due = due[:0]
		for at := spec.Next(from, loc); !at.IsZero() && !at.After(now); at = spec.Next(at, loc) {
			due = append(due, at)
		}
		if len(due) >= n || from.Equal(after) {
			return due
		}
	}
}
