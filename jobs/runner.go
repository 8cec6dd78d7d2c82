package jobs

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nines-go/nines/internal/backoff"
	"github.com/nines-go/nines/internal/dialect"
	"github.com/nines-go/nines/internal/lifecycle"
	"github.com/nines-go/nines/internal/migrate"
	"github.com/nines-go/nines/jobs/internal/scheduler"
	"github.com/nines-go/nines/jobs/internal/store"
)

// times are the intervals of the protocol between the nodes; tests shorten them.
type times struct {
	beat   time.Duration // between two heartbeats
	lease  time.Duration // how long a node that has fallen silent keeps its jobs
	margin time.Duration // how much earlier the node itself gives them up
	watch  time.Duration // between two looks at the nodes and at cancel requests
	answer time.Duration // how long the database may take for one round of a loop
	prune  time.Duration

	pulse   time.Duration // between two heartbeats of a cluster member that runs jobs
	isolate time.Duration // how long a job keeps a suspect from starting, and the reverse
	stuck   time.Duration // how long a worker may take to return after its context has ended
}

var defaultTimes = times{
	beat: 3 * time.Second, lease: 15 * time.Second, margin: 2 * time.Second, watch: time.Second,
	answer: 20 * time.Second, prune: 30 * time.Second,
	pulse: 200 * time.Millisecond, isolate: 3 * time.Second, stuck: 3 * time.Second,
}

// overdue is the time after which a live node that can reach the database has sent a heartbeat.
func (t times) overdue() time.Duration { return t.beat + t.margin }

// Runner stores, schedules and runs jobs. Create it with New, add workers and schedules, and call
// Run. It is safe for concurrent use.
type Runner struct {
	cfg   Config
	d     dialect.Dialect
	store *store.Store
	id    string // of this incarnation: the owner of what it claims
	host  string
	log   *slog.Logger
	times times
	life  lifecycle.Life

	hurry     chan struct{} // closed when Shutdown's patience ends
	hurryOnce sync.Once
	grace     atomic.Pointer[time.Duration] // set with hurry: how long results may wait for locks
	hurryAt   atomic.Pointer[time.Time]     // when hurry will be closed, if Shutdown has a deadline
	results   chan result

	kickClaim, kickPromote, kickStats, kickTick, kickBeat, kickWatch, kickRegister, kickWake chan struct{}

	migrated   atomic.Bool
	scheduling atomic.Bool // this process is in the scheduler's loop
	backlog    atomic.Bool // the last claim left work behind for want of room
	faults     faults
	counters   counters

	scheduler *scheduler.Scheduler

	steps
	promoter       promoter
	observer       observer
	reserved       *store.Reserved // for heartbeats
	progressWrites sync.WaitGroup

	mu       sync.Mutex
	workers  map[string]*worker
	running  map[int64]*execution // nil before Run
	busy     map[string]int       // attempts by queue, from the claim until the result is with the finisher
	snapshot snapshot
	wakes    wakes
	lease    lease
}

// New validates the configuration and returns a Runner. It does not use the database or the
// cluster.
func New(cfg Config) (*Runner, error) {
	d, err := cfg.validate()
	if err != nil {
		return nil, err
	}
	r := &Runner{
		cfg: cfg, d: d, store: store.New(cfg.DB, d), id: rand.Text(), log: cfg.Logger,
		times:   defaultTimes,
		hurry:   make(chan struct{}),
		results: make(chan result, 1024),
		workers: map[string]*worker{},
		busy:    map[string]int{},
	}
	for _, c := range []*chan struct{}{&r.kickClaim, &r.kickPromote, &r.kickStats, &r.kickTick, &r.kickBeat, &r.kickWatch, &r.kickRegister, &r.kickWake} {
		*c = make(chan struct{}, 1)
	}
	r.scheduler = scheduler.New(r.store, r.log, cfg.Poll, r.ticked)
	r.host, _ = os.Hostname()
	r.reserved, r.stepping = r.store.Reserved(), make(chan struct{}, 1)
	return r, nil
}

func kick(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// Run applies the migrations and works until Shutdown, then returns nil. It waits for a database
// that is not reachable yet, and returns an error if the database rejects a migration. Other
// database errors are logged, reported by Check and retried.
//
// Cancelling ctx is a hard stop: the workers' contexts are cancelled, and their jobs return to
// their queues if the database responds at once.
func (r *Runner) Run(ctx context.Context) error {
	ok, err := r.life.Start()
	if !ok {
		return err
	}
	defer r.life.Finish()
	soft, stop := context.WithCancel(ctx)
	defer stop()
	unlink := context.AfterFunc(ctx, stop)
	defer unlink()
	var asked sync.WaitGroup
	defer asked.Wait()
	asked.Go(func() {
		select {
		case <-r.life.Stopping():
			stop()
		case <-soft.Done():
		}
	})
	if err := r.prepare(soft); err != nil {
		if soft.Err() != nil {
			return nil
		}
		return err
	}
	r.mu.Lock()
	stepped := r.stepped
	if !stepped {
		r.running = map[int64]*execution{}
	}
	r.mu.Unlock()
	if stepped {
		return errors.New("jobs: Run after Step: make a new Runner")
	}
	defer r.listen()()

	// Three groups, ended one after the other: what makes work, the work, and what the work needs until it is recorded.
	var makers, work, keepers sync.WaitGroup
	keep, stopKeeping := context.WithCancel(context.WithoutCancel(ctx))
	defer stopKeeping()
	keepers.Go(func() { r.beatLoop(keep, false) })
	keepers.Go(func() { r.loop(keep, "watch nodes", r.kickWatch, r.watch) })
	keepers.Go(func() { r.statsLoop(keep) })
	keepers.Go(func() { r.wakeLoop(keep) })
	keepers.Go(func() { r.loop(keep, "register schedules", r.kickRegister, r.register) })
	var finisher sync.WaitGroup
	finisher.Go(func() { r.finishLoop(ctx) })
	makers.Go(func() { r.loop(soft, "prune", nil, r.pruneOnce) })
	makers.Go(func() { r.loop(soft, "promote", r.kickPromote, r.promote) })
	makers.Go(func() { r.indexLoop(soft) })
	if !r.cfg.NoScheduler {
		makers.Go(func() { r.scheduleLoop(soft) })
	}
	if !r.cfg.NoWorkers && len(r.workers) > 0 {
		c := r.newClaimer(ctx, func(ctx context.Context, e *execution) {
			work.Go(func() {
				growStack()
				r.perform(ctx, e)
			})
		})
		round := func(ctx context.Context) (time.Duration, error) { return r.claimRound(ctx, c) }
		makers.Go(func() { r.loop(soft, "claim", r.kickClaim, round) })
	}
	<-soft.Done()
	makers.Wait()
	end := make(chan struct{})
	asked.Go(func() { // patience
		select {
		case <-r.hurry:
			r.cancelAll(ErrShutdown)
		case <-end:
		}
	})
	work.Wait()
	close(end)
	close(r.results)
	finisher.Wait()
	r.progressWrites.Wait()
	stopKeeping()
	keepers.Wait()
	r.leave(ctx)
	return nil
}

// prepare applies the migrations. It gives up only if the database keeps rejecting one of their
// statements. A missing database or login may be created while it waits.
func (r *Runner) prepare(ctx context.Context) error {
	const what = "prepare tables"
	var streak dialect.Streak
	for n := 0; ; n++ {
		err := r.ensure(ctx)
		if err == nil || ctx.Err() != nil {
			r.faults.clear(what)
			return err
		}
		r.fault(what, err)
		if _, statement := errors.AsType[*migrate.Error](err); streak.Hopeless(r.d, err) && statement {
			return err
		}
		if !pause(ctx, backoff.Delay(n, 100*time.Millisecond, 3*time.Second)) {
			return ctx.Err()
		}
	}
}

// closed reports whether methods return ErrClosed. They work while jobs drain, because workers and
// their middleware call them.
func (r *Runner) closed() bool {
	select {
	case <-r.life.Done():
		return !r.hasRunning() // Shutdown does not wait for a Step
	default:
		return false
	}
}

// ensure makes the tables be there: methods may be called before Run.
func (r *Runner) ensure(ctx context.Context) error {
	if r.closed() {
		return ErrClosed
	}
	if r.migrated.Load() {
		return nil
	}
	if err := (migrate.Options{Logger: r.log}).Apply(ctx, r.cfg.DB, "jobs", Migrations()); err != nil {
		return fmt.Errorf("jobs: %w", err)
	}
	if err := r.store.Inspect(ctx); err != nil {
		return fmt.Errorf("jobs: %w", err)
	}
	r.migrated.Store(true)
	return nil
}

// Shutdown stops claiming and scheduling, and waits for running jobs. Shortly before ctx's
// deadline, it cancels their contexts with ErrShutdown. Unfinished jobs return to their queues,
// and those attempts do not count. Shutdown returns when Run has ended, or with ctx's cause if
// ctx ends first.
//
// Until Run has ended, workers and other callers can still enqueue and manage jobs and schedules.
func (r *Runner) Shutdown(ctx context.Context) error {
	patience, grace := ctx, time.Second
	if deadline, ok := ctx.Deadline(); ok {
		// Giving jobs back takes a moment too.
		left := time.Until(deadline)
		var cancel context.CancelFunc
		at := deadline.Add(-min(2*time.Second, left/4))
		patience, cancel = context.WithDeadline(ctx, at)
		defer cancel()
		r.hurryAt.Store(&at)
		grace = min(grace, left/8)
	}
	unlink := context.AfterFunc(patience, func() {
		r.hurryOnce.Do(func() { r.grace.Store(&grace); close(r.hurry) })
	})
	defer unlink()
	return r.life.Stop(ctx)
}

func (r *Runner) cancelAll(cause error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.cancelAllLocked(cause)
}

func (r *Runner) cancelAllLocked(cause error) {
	for _, e := range r.running {
		e.cancel(cause)
	}
}

// loop calls fn again after the time it returns, or sooner when kicked; after an error with growing pauses.
func (r *Runner) loop(ctx context.Context, what string, kicked <-chan struct{}, fn func(ctx context.Context) (time.Duration, error)) {
	failed := 0
	for ctx.Err() == nil {
		round, stop := context.WithTimeout(ctx, r.times.answer)
		wait, err := fn(round)
		stop()
		if ctx.Err() != nil {
			return
		}
		if err != nil {
			r.fault(what, err)
			if !pause(ctx, backoff.Delay(failed, 50*time.Millisecond, time.Second)) {
				return
			}
			failed++
			continue
		}
		if failed > 0 {
			r.faults.clear(what)
		}
		failed = 0
		if wait <= 0 {
			continue
		}
		t := time.NewTimer(wait)
		select {
		case <-t.C:
		case <-kicked:
		case <-ctx.Done():
		}
		t.Stop()
	}
}

func pause(ctx context.Context, d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return true
	case <-ctx.Done():
		return false
	}
}
