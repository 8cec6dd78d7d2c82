package jobs

import (
	"context"
	"runtime"
	"slices"
	"sync"
	"time"

	"github.com/nines-go/nines/internal/cpulag"
)

const (
	// paceInterval separates two measurements while jobs are held or keep starting.
	paceInterval = 25 * time.Millisecond
	// windowValidity is how long a window lasts without a start, because the next jobs may be of
	// another size. It also separates the measurements of jobs that just keep running.
	windowValidity = time.Second
	// minHold is how long a job is held before it may start as a line's extra job.
	minHold = time.Second
)

// pacer holds back claimed jobs while those of their kind keep the processors overbooked. Go has no
// priorities, so each further job that computes would delay every heartbeat and request of the
// process, and finish no sooner.
type pacer struct {
	executor *executor
	attempts *attemptSet
	measure  func() cpulag.Turn
	wakeup   signal
	workers  sync.WaitGroup // counts a job from add until its result is submitted

	mu         sync.Mutex
	lines      map[lineKey]*line
	procs      int
	measuredAt time.Time
}

type lineKey struct{ queue, kind string }

// A line has the jobs of one kind and queue, so that jobs that compute hold back no others.
type line struct {
	window
	held      []heldJob // oldest first
	running   int
	peak      int // the highest value of running during the measurement
	startedAt time.Time

	// One job may run beyond the window, which may be full of jobs that wait for it.
	extra   *execution
	extraAt time.Time
}

type heldJob struct {
	ctx context.Context
	*execution
}

func (r *Runner) newPacer() *pacer {
	return &pacer{
		executor: r.executor, attempts: r.attempts, measure: r.measureTurn,
		wakeup: newSignal(), lines: map[lineKey]*line{}, procs: runtime.GOMAXPROCS(0),
	}
}

// add starts a claimed job, now or later.
func (p *pacer) add(ctx context.Context, e *execution) {
	p.workers.Add(1)
	if e.punctual {
		go p.work(ctx, e, nil)
		return
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	key := lineKey{e.queue, e.kind}
	l := p.lines[key]
	if l == nil {
		l = &line{}
		p.lines[key] = l
	}
	if len(l.held) == 0 && e.began.Sub(l.startedAt) > windowValidity {
		l.reset(p.procs)
	}

	if len(l.held) > 0 || l.running >= l.size {
		p.attempts.hold(e)
		l.held = append(l.held, heldJob{ctx, e})
		p.wakeup.send()
		return
	}
	if l.running >= p.procs && e.began.Sub(p.measuredAt) >= paceInterval {
		p.wakeup.send()
	}
	p.startLocked(ctx, e, l)
}

func (p *pacer) startLocked(ctx context.Context, e *execution, l *line) {
	l.running++
	l.peak = max(l.peak, l.running)
	l.startedAt = e.began
	go p.work(ctx, e, l)
}

// work runs a job, and then passes its place in l to the next. l may be nil.
func (p *pacer) work(ctx context.Context, e *execution, l *line) {
	defer p.workers.Done()
	if l != nil {
		defer p.leave(e, l) // deferred, because a worker may call runtime.Goexit
	}
	growStack()
	p.executor.run(ctx, e)
}

func (p *pacer) leave(e *execution, l *line) {
	p.mu.Lock()
	defer p.mu.Unlock()
	l.running--
	if l.extra == e {
		l.extra = nil
	}
	p.advanceLocked(l)
}

// advanceLocked starts the held jobs for which l has room, and reports whether there were any.
func (p *pacer) advanceLocked(l *line) (started bool) {
	for len(l.held) > 0 {
		next := l.held[0]
		if l.running >= l.size && !l.takeExtra(next.execution) {
			break
		}

		l.held[0] = heldJob{}
		l.held = l.held[1:]
		p.attempts.resume(next.execution)
		p.startLocked(next.ctx, next.execution, l)
		started = true
	}
	return started
}

// takeExtra reports whether e may start beyond the window. If the last extra job still runs, another
// follows each time that the wait has doubled. Long jobs that compute thus add up only slowly.
func (l *line) takeExtra(e *execution) bool {
	waited := time.Since(e.began)
	occupied := l.extra != nil && time.Since(l.extraAt) < waited/2
	if waited < minHold || occupied {
		return false
	}

	l.extra = e
	l.extraAt = time.Now()
	return true
}

// run adjusts the windows until ctx ends, which must be after the last job has ended.
func (p *pacer) run(ctx context.Context) {
	var again <-chan time.Time
	for {
		select {
		case <-p.wakeup:
		case <-again:
		case <-ctx.Done():
			return
		}

		for p.round() {
		}
		again = p.nextRound()
	}
}

// round measures the delay once, and reports whether it has then started a job.
func (p *pacer) round() (started bool) {
	p.mu.Lock()
	for _, l := range p.lines {
		l.peak = l.running
	}
	began := time.Now()
	p.mu.Unlock()

	turn := p.measure()

	p.mu.Lock()
	defer p.mu.Unlock()
	p.procs = turn.Procs
	p.measuredAt = began
	for _, l := range p.lines {
		l.held = slices.DeleteFunc(l.held, p.dropIfCancelled)
		l.adjust(l.peak, turn, began)
		started = p.advanceLocked(l) || started
	}
	return started
}

func (p *pacer) dropIfCancelled(job heldJob) bool {
	if job.ctx.Err() == nil {
		return false
	}
	go func() {
		defer p.workers.Done()
		p.executor.drop(job.ctx, job.execution)
	}()
	return true
}

// nextRound returns a channel that receives when a round is due, or nil if none is needed.
func (p *pacer) nextRound() <-chan time.Time {
	p.mu.Lock()
	defer p.mu.Unlock()

	crowded := false
	for _, l := range p.lines {
		if len(l.held) > 0 {
			return time.After(paceInterval)
		}
		crowded = crowded || l.running > p.procs
	}
	if crowded {
		return time.After(windowValidity)
	}
	return nil
}
