package jobs

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/nines-go/nines/internal/backoff"
	"github.com/nines-go/nines/jobs/internal/store"
)

var errLease = fmt.Errorf("%w: the database did not take this node's heartbeats", ErrStale)

func (r *Runner) nodeName() string {
	if r.cfg.Cluster == nil || r.cfg.Cluster.Alive() == nil { // before the first view the ID is not final
		return ""
	}
	return r.cfg.Cluster.ID()
}

// leases is this process's right to run what it has claimed; guarded by Runner.mu.
type leases struct {
	until  time.Time // others may take its jobs soon after
	losses int       // what was claimed before the last one may run elsewhere
}

// lease returns how often the lease was lost, and whether it is held.
func (r *Runner) lease() (losses int, holds bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.leases.losses, time.Now().Before(r.leases.until)
}

// extend takes note of a heartbeat that was taken. lost says that the row had been taken away: the jobs are, or soon will be, someone else's.
func (r *Runner) extend(until time.Time, lost bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if lost {
		r.leases.losses++
		r.cancelAllLocked(ErrStale)
	}
	if !time.Now().Before(r.leases.until) {
		kick(r.kickClaim)
	}
	r.leases.until = until
}

// lapse ends what runs here when no heartbeat was taken in time.
func (r *Runner) lapse() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !time.Now().Before(r.leases.until) {
		r.leases.losses++
		r.cancelAllLocked(errLease)
	}
}

// beats keeps this node's row. Others that see it unchanged for the lease give its jobs to someone else; this node stops them somewhat
// earlier, counted from before the last heartbeat that the database took was sent.
func (r *Runner) beats(ctx context.Context, registered chan struct{}) {
	failed, known, named := 0, false, false
	trusted := r.times.lease - r.times.margin
	lapse := time.AfterFunc(trusted, r.lapse) // before the first heartbeat nothing runs
	defer lapse.Stop()
	for ctx.Err() == nil {
		sent := time.Now()
		beatCtx, stop := context.WithTimeout(ctx, r.times.beat)
		found, err := r.beat(beatCtx)
		if name := r.nodeName(); err == nil && !named && name != "" {
			err = r.succeed(beatCtx, name)
			named = err == nil
		}
		stop()
		wait := r.times.beat
		switch {
		case ctx.Err() != nil:
			return
		case err != nil:
			r.fault("heartbeat", err)
			wait = backoff.Delay(failed, 50*time.Millisecond, r.times.beat/2)
			failed++
		default:
			if known && !found {
				r.log.Warn("jobs: this node was taken for dead, its running jobs go elsewhere")
			}
			r.extend(sent.Add(trusted), known && !found)
			lapse.Reset(max(trusted-time.Since(sent), 0))
			if !known {
				close(registered)
			}
			failed, known = 0, true
			r.failing.Store(nil)
		}
		t := time.NewTimer(wait)
		select {
		case <-t.C:
		case <-r.kickBeat:
		case <-ctx.Done():
		}
		t.Stop()
	}
}

// beat writes the row and reports whether it was there.
func (r *Runner) beat(ctx context.Context) (found bool, err error) {
	queues, kinds := r.serves()
	return r.store.Heartbeat(ctx, store.Node{
		ID: r.id, Name: r.nodeName(), Host: cutText(r.host, maxName),
		Kinds: strings.Join(kinds, " "), Queues: strings.Join(queues, " "),
		Scheduling: r.scheduling.Load(), Working: len(kinds) > 0,
	})
}

// succeed removes the rows of earlier processes of this node, which cannot live beside this one: a cluster has one member of an ID. A node
// that was killed and is back at once need not wait for its own lease.
func (r *Runner) succeed(ctx context.Context, name string) error {
	found, err := r.store.DeletePredecessors(ctx, name, r.id)
	if found {
		r.log.Info("jobs: this node succeeds an earlier process of its ID, whose jobs go elsewhere", "node", name)
		kick(r.kickWatch)
	}
	return err
}

// leave takes the row away, so that whatever this process could not give back is found at once.
func (r *Runner) leave(ctx context.Context) {
	patience := 5 * time.Second
	if ctx.Err() != nil {
		patience = time.Second
	}
	ctx, stop := context.WithTimeout(context.WithoutCancel(ctx), patience)
	defer stop()
	if err := r.store.Leave(ctx, r.id); err != nil {
		r.fault("sign off", err)
	}
	r.broadcast(topicWake)
}

// sighting is what this process has seen of another's row, by its own clock: no clock of any machine is compared with another, and a
// step of the database's rescues nobody who lives.
type sighting struct {
	node  string
	beat  int64
	since time.Time
}

// watcher returns the step that finds dead nodes, returns their jobs, and passes on cancel requests.
func (r *Runner) watcher() func(ctx context.Context) (time.Duration, error) {
	seen := map[string]sighting{}
	member := map[string]bool{} // cluster IDs that were in Alive since they were last rescued
	return func(ctx context.Context) (time.Duration, error) {
		looked := map[string]sighting{}
		nodes, err := r.store.Nodes(ctx)
		for _, n := range nodes {
			id, s := n.ID, sighting{node: n.Name, beat: n.Beat}
			s.since = time.Now() // after the answer
			if old, ok := seen[id]; ok && old.beat == s.beat {
				s.since = old.since
			}
			looked[id] = s
		}
		if err != nil {
			return 0, err
		}
		seen = looked
		var alive []string
		if r.cfg.Cluster != nil {
			alive = r.cfg.Cluster.Alive()
		}
		for _, id := range alive {
			member[id] = true
		}
		for id, s := range seen {
			gone := alive != nil && s.node != "" && member[s.node] && !slices.Contains(alive, s.node)
			if id == r.id || !gone && time.Since(s.since) < r.times.lease {
				continue
			}
			// Not if it has written since: then it lives.
			found, err := r.store.Evict(ctx, id, s.beat)
			if err != nil {
				return 0, err
			}
			delete(member, s.node) // once for each time that it leaves: a partition must not take from a living node for ever
			if found {
				r.log.Warn("jobs: a node is gone, its jobs go elsewhere", "node", s.node, "incarnation", id, "silent", time.Since(s.since), "leftCluster", gone)
			}
		}
		if err := r.rescue(ctx); err != nil {
			return 0, err
		}
		return r.times.watch, errors.Join(r.obey(ctx), r.refresh(ctx))
	}
}

// rescue returns running jobs whose owner has no row. The attempt counts: a job that brings its process down must not do so for ever.
func (r *Runner) rescue(ctx context.Context) error {
	most := map[string]int{}
	for kind, w := range r.workers {
		most[kind] = w.opts.MaxAttempts
	}
	for {
		ids, err := r.store.Rescue(ctx, most, defaultMaxAttempts)
		if err != nil {
			return err
		}
		if len(ids) > 0 {
			r.counters.rescued.Add(int64(len(ids)))
			r.log.Warn("jobs: jobs of a dead node are available again", "count", len(ids))
			r.dueChanged.Store(true) // slots behind them may be held
			r.wake(topicWake)
		}
		if len(ids) < 500 {
			return nil
		}
	}
}

// obey ends the contexts of jobs here that somebody wants cancelled: the message may have been lost.
func (r *Runner) obey(ctx context.Context) error {
	r.mu.Lock()
	n := len(r.running)
	r.mu.Unlock()
	if n == 0 {
		return nil
	}
	ids, err := r.store.CancelRequests(ctx, r.id)
	for _, id := range ids {
		r.cancelHere(id)
	}
	return err
}

func (r *Runner) cancelHere(id int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if e := r.running[id]; e != nil {
		e.cancel(ErrCancelled)
	}
}

// pruneOnce deletes finished jobs after Keep. Their slots cannot come back: the schedule's next due time is past them.
func (r *Runner) pruneOnce(ctx context.Context) (time.Duration, error) {
	n, err := r.store.Prune(ctx, r.cfg.Keep)
	return r.pruneAgain(n), err
}

func (r *Runner) pruneAgain(n int64) time.Duration {
	if n == 1000 {
		return 20 * time.Millisecond
	}
	return r.times.prune
}
