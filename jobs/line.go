package jobs

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/nines-go/nines/internal/cpulag"
)

const (
	// minHold is how long a job is held before it may start as a line's extra job.
	minHold = time.Second
	// minWait is the age from which a job can count as one that waits. Most begin with a query.
	minWait = 200 * time.Millisecond
	// leaseAtRisk is the delay from which heartbeats may come too late.
	leaseAtRisk = 4 * time.Second
)

type lineKey struct{ queue, kind string }

// A line has the pacer's jobs of one kind and queue, so that jobs that compute hold back no others.
// pacer.mu guards it.
type line struct {
	window
	held      []heldJob // by priority, then oldest first
	running   int
	startedAt time.Time

	// active has the running jobs that count against the window. It lacks those that were seen to
	// wait, so that they are not blamed when other work begins to compute.
	active map[*execution]bool
	peak   int // its largest size during the measurement

	// One job may run beyond the window, which may be full of jobs that wait for it.
	extra      *execution
	extraAt    time.Time
	advancedAt time.Time // when a job last started within the window
}

type heldJob struct {
	ctx context.Context
	*execution
}

func (l *line) full() bool { return len(l.active) >= l.size }

func (l *line) hold(job heldJob) {
	at := len(l.held)
	for at > 0 && l.held[at-1].priority > job.priority {
		at--
	}
	l.held = slices.Insert(l.held, at, job)
}

func (l *line) enter(e *execution) {
	l.running++
	l.startedAt = e.began
	l.active[e] = true
	l.peak = max(l.peak, len(l.active))
	if e != l.extra {
		l.advancedAt = e.began
	}
}

func (l *line) leave(e *execution) {
	l.running--
	delete(l.active, e)
	if l.extra == e {
		l.extra = nil
	}
}

// observe applies a measurement that began at the given time.
func (l *line) observe(turn cpulag.Turn, began time.Time) {
	if turn.Took >= leaseAtRisk && 2*l.running > turn.Waiting {
		l.starvedAt = began // If these jobs lose their lease, they must not start together again.
	}
	l.adjust(l.peak, turn, began)

	if mostAreWaiting(len(l.active), turn) && !l.cautious(began) {
		maps.DeleteFunc(l.active, func(e *execution, _ bool) bool { return began.Sub(e.began) >= minWait })
	}
}

// takeExtra reports whether e may start beyond a window that does not advance. If the last extra job
// still runs, another follows each time that the wait has doubled. Long jobs that compute thus add up
// only slowly.
func (l *line) takeExtra(e *execution) bool {
	waited := time.Since(e.began)
	occupied := l.extra != nil && time.Since(l.extraAt) < waited/2
	advances := time.Since(l.advancedAt) < minHold
	if waited < minHold || occupied || advances {
		return false
	}

	l.extra = e
	l.extraAt = time.Now()
	return true
}
