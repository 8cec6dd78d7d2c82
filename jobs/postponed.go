package jobs

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/nines-go/nines/internal/backoff"
	"github.com/nines-go/nines/internal/dialect"
	"github.com/nines-go/nines/jobs/internal/store"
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

// mayWait reports whether a wait for a lock would end before the workers are cancelled.
func (p *postponed) mayWait() bool {
	at := p.r.hurryAt.Load()
	return p.hard.Err() == nil && p.r.grace.Load() == nil && (at == nil || time.Until(*at) > store.LockWait)
}

// recordSingly records one result after another, because MySQL can fail a batch for the sake of one
// job. The result whose turn it is waits for its unique key, which overlapping duplicates would never
// leave free. It returns the results that are still locked, and those for which there was no time.
func (p *postponed) recordSingly(results []result, turn int) (locked, rest []result) {
	for i, res := range results {
		if !p.mayWait() {
			return locked, results[i:]
		}
		res.insists = i == turn
		locked = append(locked, p.r.record(p.hard, []result{res})...)
	}
	return locked, nil
}

func (p *postponed) retry() {
	for n, left := 0, p.next(nil); len(left) > 0; n, left = n+1, p.next(left) {
		time.Sleep(backoff.Delay(n, 5*time.Millisecond, 100*time.Millisecond))
		last := p.outOfTime()
		var locked []result
		if n%8 == 1 && p.r.d == dialect.MySQL {
			locked, left = p.recordSingly(left, n/8%len(left))
		}
		for batch := range slices.Chunk(left, finishBatch) {
			locked = append(locked, p.r.record(p.hard, batch)...)
		}
		left = locked[:0]
		for _, res := range locked {
			res.insists = false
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
