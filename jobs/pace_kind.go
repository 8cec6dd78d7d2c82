package jobs

import (
	"context"
	"maps"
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
// Its tenants share the window, because they share the processors, but a tenant that runs no job
// may start one beyond it. pacer.mu guards the line.
type line struct {
	window
	held      []heldJob // each tenant's by priority, then oldest first
	running   int
	tenants   map[string]int // the running jobs of each tenant that has any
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

// hold adds a job, which passes its tenant's jobs of a lower priority. Those of other tenants keep
// their places.
func (l *line) hold(job heldJob) {
	at := len(l.held)
	l.held = append(l.held, job)

	for i := at - 1; i >= 0; i-- {
		if l.held[i].tenant != job.tenant {
			continue
		}
		if l.held[i].priority <= job.priority {
			return
		}
		l.held[i], l.held[at] = l.held[at], l.held[i]
		at = i
	}
}

// take removes a held job. It moves only those before it, which are usually none.
func (l *line) take(at int) heldJob {
	job := l.held[at]
	copy(l.held[1:], l.held[:at])
	l.held[0] = heldJob{}
	l.held = l.held[1:]
	return job
}

func (l *line) enter(e *execution) {
	if !l.full() {
		l.advancedAt = e.began
	}

	l.running++
	l.tenants[e.tenant]++
	l.startedAt = e.began
	l.active[e] = true
	l.peak = max(l.peak, len(l.active))
}

func (l *line) leave(e *execution) {
	l.running--
	l.tenants[e.tenant]--
	if l.tenants[e.tenant] == 0 {
		delete(l.tenants, e.tenant)
	}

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
