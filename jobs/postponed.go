package jobs

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/nines-go/nines/internal/backoff"
)

// lockedPatience is how long a result waits for a lock before that is logged.
const lockedPatience = 3 * time.Second

// postponed records the results whose jobs another transaction has locked. It retries them on its own
// goroutine, so that they delay no other result.
type postponed struct {
	r    *Runner
	hard context.Context
	loop sync.WaitGroup

	cancelled time.Time // when loop saw that the workers were cancelled

	mu      sync.Mutex
	results []result
	active  bool // loop is running
}

// record records a batch, and postpones the results of locked jobs.
func (p *postponed) record(batch []result) {
	locked := p.r.record(p.hard, batch)
	if len(locked) == 0 {
		return
	}
	for i := range locked {
		locked[i].logAt = time.Now().Add(lockedPatience)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.results = append(p.results, locked...); !p.active {
		p.active = true
		p.loop.Go(p.retry)
	}
}

// wait returns when no result is left. Shortly after the workers have been cancelled, it gives up,
// and another node rescues the jobs.
func (p *postponed) wait() { p.loop.Wait() }

// next returns the given results and those postponed since the last call. If there are none, the
// caller must return.
func (p *postponed) next(left []result) []result {
	p.mu.Lock()
	defer p.mu.Unlock()
	left, p.results = append(left, p.results...), nil
	p.active = len(left) > 0
	return left
}

// outOfTime reports whether the workers were cancelled a while ago. Their transactions need a moment
// to roll back.
func (p *postponed) outOfTime() bool {
	grace := time.Second
	if h := p.r.grace.Load(); h != nil {
		grace = *h
	} else if p.hard.Err() == nil {
		return false
	}
	if p.cancelled.IsZero() {
		p.cancelled = time.Now()
	}
	return time.Since(p.cancelled) >= grace
}

func (p *postponed) retry() {
	for n, left := 0, p.next(nil); len(left) > 0; n, left = n+1, p.next(left) {
		time.Sleep(backoff.Delay(n, 5*time.Millisecond, 100*time.Millisecond))
		last := p.outOfTime()
		// MySQL can fail a batch for the sake of one job, so some rounds take them singly.
		size := finishBatch
		if n%8 == 1 && !last {
			size = 1
		}
		var locked []result
		for batch := range slices.Chunk(left, size) {
			locked = append(locked, p.r.record(p.hard, batch)...)
		}
		left = locked[:0]
		for _, res := range locked {
			if last || !res.logAt.IsZero() && time.Now().After(res.logAt) {
				p.r.log.Warn("jobs: cannot record a result because an open transaction has locked the job",
					"job", res.e.id, "kind", res.e.kind, "retrying", !last)
				res.logAt = time.Time{}
			}
			if last {
				p.r.forget(res.e)
			} else {
				left = append(left, res)
			}
		}
	}
}
