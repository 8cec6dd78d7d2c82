package jobs

import (
	"time"

	"github.com/nines-go/nines/internal/cpulag"
)

const (
	// After its jobs may have starved the process, a window grows once in cautiousStep, for the time
	// of caution. Jobs that first wait and then compute show their cost only later.
	caution      = 30 * time.Second
	cautiousStep = time.Second
)

// A window decides how many jobs of one kind run at once. It has no clock and no lock.
//
// Whether jobs compute shows only in the delay that they add, so the window grows in doubling steps
// until they add too much. Jobs that wait add none, and theirs opens even beside busy handlers.
type window struct {
	size int
	step int // by how much it grows next
	// base is the delay of the process without these jobs.
	base                         time.Duration
	starvedAt, grownAt, shrunkAt time.Time
}

// reset returns to one job for each processor.
func (w *window) reset(procs int) {
	w.size = procs
	w.step = procs
}

// adjust sets the size from a turn through the scheduler's queue, in which running jobs took part.
func (w *window) adjust(running int, turn cpulag.Turn, now time.Time) {
	few := running <= turn.Procs
	tooFewToCauseIt := turn.Took > 2*turn.LongestBehind(running)
	switch {
	case few || tooFewToCauseIt || mostAreWaiting(running, turn):
		w.base = min(turn.Took, turn.LongestBehind(turn.Waiting))
	case turn.Took < cpulag.Noticeable:
		w.base = min(w.base, turn.Took)
	}

	allowed := max(cpulag.Noticeable, w.base*3/2)
	added := max(turn.Took-w.base, time.Microsecond)
	fit := int(min(time.Duration(running)*(allowed-w.base)/added, maxCount))

	if turn.Took > allowed {
		w.size = max(turn.Procs, min(w.size, fit))
		w.step = turn.Procs
		w.shrunkAt = now
		if added >= cpulag.Starved && 2*running > turn.Waiting {
			w.starvedAt = now
		}
		return
	}
	if w.cautious(now) && now.Sub(w.grownAt) < cautiousStep {
		return
	}
	if now.Sub(w.shrunkAt) < cautiousStep {
		w.step = turn.Procs // A container's quota makes some turns short by chance.
	}

	// Turns are slow in a busy process. It takes larger steps, which even jobs that compute fit into.
	harmless := int(w.base / (2 * turn.LongestBehind(1)))
	if size := min(fit, running+w.step+harmless); size > w.size {
		w.step = max(turn.Procs, min(2*(size-running), size))
		w.size = size
		w.grownAt = now
	}
}

func (w *window) cautious(now time.Time) bool { return now.Sub(w.starvedAt) < caution }

// mostAreWaiting reports whether the scheduler's queue is too short to hold half of the jobs.
func mostAreWaiting(running int, turn cpulag.Turn) bool {
	mayCompute := turn.Waiting + turn.Procs - 1 // The measurement has one processor.
	return running > 2*mayCompute
}
