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
	// another size.
	windowValidity = time.Second
)

// pacer holds back claimed jobs while those of their kind keep the processors overbooked. Go has no
// priorities, so each further job that computes would delay every heartbeat and request of the
// process, and finish no sooner.
type pacer struct {
	executor *executor
	attempts *attemptSet
	measure  func() cpulag.Turn
	off      bool // Config.NoPacing
	wakeup   signal
	workers  sync.WaitGroup // counts a job from add until its result is submitted

	mu         sync.Mutex
	lines      map[lineKey]*line
	procs      int
	measuredAt time.Time
}

func (r *Runner) newPacer() *pacer {
	return &pacer{
		executor: r.executor,
		attempts: r.attempts,
		measure:  r.measureTurn,
		off:      r.cfg.NoPacing,
		wakeup:   newSignal(),
		lines:    map[lineKey]*line{},
		procs:    runtime.GOMAXPROCS(0),
	}
}

// add starts a claimed job, now or later.
func (p *pacer) add(ctx context.Context, e *execution) {
	p.workers.Add(1)
	if p.off || e.punctual {
		go p.work(ctx, e, nil)
		return
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	key := lineKey{e.queue, e.kind}
	l := p.lines[key]
	if l == nil {
		l = &line{active: map[*execution]bool{}, tenants: map[string]int{}}
		p.lines[key] = l
	}
	if len(l.held) == 0 && e.began.Sub(l.startedAt) > windowValidity {
		l.reset(p.procs)
	}

	noRoom := len(l.held) > 0 || l.full()
	if noRoom && l.tenants[e.tenant] > 0 {
		p.attempts.hold(e)
		l.hold(heldJob{ctx, e})
		p.wakeup.send()
		return
	}
	if l.running >= p.procs && e.began.Sub(p.measuredAt) >= paceInterval {
		p.wakeup.send()
	}
	p.startLocked(ctx, e, l)
}

func (p *pacer) startLocked(ctx context.Context, e *execution, l *line) {
	l.enter(e)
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
	l.leave(e)

	// A tenant that now runs nothing does not wait for the window.
	for l.tenants[e.tenant] == 0 {
		next := slices.IndexFunc(l.held, func(job heldJob) bool { return job.tenant == e.tenant })
		if next < 0 {
			break
		}
		p.resumeLocked(l.take(next), l)
	}
	p.advanceLocked(l)
}

// advanceLocked starts the held jobs for which l has room, and reports whether there were any.
func (p *pacer) advanceLocked(l *line) (started bool) {
	for len(l.held) > 0 {
		if l.full() && !l.takeExtra(l.held[0].execution) {
			break
		}
		started = p.resumeLocked(l.take(0), l) || started
	}
	return started
}

// resumeLocked starts a job that was held, unless it has been cancelled.
func (p *pacer) resumeLocked(job heldJob, l *line) (started bool) {
	if p.dropIfCancelled(job) {
		return false
	}

	p.attempts.resume(job.execution)
	p.startLocked(job.ctx, job.execution, l)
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
		l.peak = len(l.active)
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
		l.observe(turn, began)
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
		return time.After(minWait)
	}
	return nil
}
