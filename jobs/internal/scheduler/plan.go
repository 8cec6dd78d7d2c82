package scheduler

import (
	"time"

	"github.com/nines-go/nines/jobs/internal/cron"
)

const (
	planWalk    = 2_000       // missed slots that are counted one by one
	planSkipped = 100         // missed slots that are recorded as skipped
	skipGrace   = time.Minute // how late a slot of CatchUp Skip may run
)

// catchUp is the policy for missed slots; see jobs.CatchUp.
type catchUp struct {
	skip bool
	n    int
}

// plan is the work of one tick for a due schedule.
type plan struct {
	run     []time.Time // slots to run, oldest first
	skipped []time.Time // slots that are not run, to be recorded
	passed  int         // older slots that are neither run nor recorded
	more    bool        // passed is only a lower bound
	next    time.Time   // the new next due time; zero if there is none
}

// planSlots decides which of the slots from next to now run. It computes each slot from the
// previous one, so that all schedulers derive the same slots from a row. Its work is bounded,
// however long the downtime was.
func planSlots(spec cron.Rule, loc *time.Location, catchUp catchUp, startDeadline time.Duration, next, now time.Time) plan {
	keep := max(catchUp.n, 1)
	var p plan
	due := make([]time.Time, 0, 8)
	for p.next = next; !p.next.IsZero() && !p.next.After(now) && len(due) < planWalk; p.next = spec.Next(p.next, loc) {
		due = append(due, p.next)
	}

	// If there are too many slots to count, it continues with the newest ones.
	if !p.next.IsZero() && !p.next.After(now) {
		last := due[len(due)-1]
		newest := newestSlots(spec, loc, last, now, keep+planSkipped)
		p.more = newest[0].After(p.next)
		due = append(due, newest...)
		p.next = spec.Next(due[len(due)-1], loc)
	}

	// The newest slots run unless they are too late, and those before them are skipped.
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

// newestSlots returns at least the newest n slots between after and now, or all if there are fewer.
// It searches backwards over growing spans.
func newestSlots(spec cron.Rule, loc *time.Location, after, now time.Time, n int) (due []time.Time) {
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
