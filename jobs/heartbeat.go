package jobs

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/nines-go/nines/internal/backoff"
	"github.com/nines-go/nines/jobs/internal/store"
)

var errLease = fmt.Errorf("%w: the database did not accept this node's heartbeats", ErrStale)

func (r *Runner) nodeName() string {
	if r.cfg.Cluster == nil || r.cfg.Cluster.Alive() == nil { // the ID is not final before the first view
		return ""
	}
	return r.cfg.Cluster.ID()
}

// lease is this process's right to run the jobs that it has claimed. Runner.mu guards it.
type lease struct {
	until  time.Time // other nodes may take its jobs soon afterwards
	losses int       // jobs that were claimed before the last loss may be running elsewhere

	// The database accepted heartbeats without a gap from steadySince to renewed.
	steadySince, renewed time.Time
	troubled             time.Time // of the last gap or database error
	err                  error     // of the last heartbeat
}

func (r *Runner) currentLease() lease {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.lease
}

// renew records a heartbeat that was accepted. lost says that another node had deleted the row.
func (r *Runner) renew(sent time.Time, lost bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	l, now := &r.lease, time.Now()
	if lost {
		l.losses++
		r.cancelAllLocked(ErrStale)
	}
	if lost || !now.Before(l.until) {
		kick(r.kickClaim)
		kick(r.kickStats)
	}
	if now.Sub(l.renewed) > r.times.overdue() {
		if l.steadySince = now; !l.renewed.IsZero() {
			l.troubled = now
		}
	}
	l.until, l.renewed, l.err = sent.Add(r.times.lease-r.times.margin), now, nil
}

// lapse cancels the running jobs if the lease has run out. A long transaction on SQLite is no reason
// to: it stalls the heartbeats of all processes, so none of them counts that time against this one.
func (r *Runner) lapse() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !time.Now().Before(r.lease.until) && !r.store.WaitsForWriter(r.lease.err) {
		r.lease.losses++
		r.cancelAllLocked(errLease)
	}
}

// beat sends one heartbeat. registered says that the node's row should exist.
func (r *Runner) beat(ctx context.Context, registered bool) error {
	queues, kinds := r.serves()
	node := store.Node{
		ID: r.id, Name: r.nodeName(), Host: cutText(r.host, maxName),
		Kinds: strings.Join(kinds, " "), Queues: strings.Join(queues, " "),
		Scheduling: r.scheduling.Load(), Working: len(kinds) > 0,
	}
	sent, found, shortage := time.Now(), false, r.reserved.Shortage()
	err := r.reserved.Do(ctx, func(s *store.Store) (err error) {
		found, err = s.Heartbeat(ctx, node)
		return err
	})
	if now := r.reserved.Shortage(); now != nil && shortage == nil {
		r.log.Error("jobs: heartbeats have no connection of their own; raise MaxOpenConns", "error", now)
	}
	if err != nil {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.lease.err = errors.Join(err, ctx.Err())
		return err
	}
	if registered && !found {
		r.log.Warn("jobs: another node declared this one dead; its running jobs are cancelled")
	}
	r.renew(sent, registered && !found)
	return nil
}

// beatLoop sends heartbeats until ctx ends. registered says that the caller has sent the first.
func (r *Runner) beatLoop(ctx context.Context, registered bool) {
	lapse := time.AfterFunc(r.times.lease-r.times.margin, r.lapse)
	defer lapse.Stop()
	if registered {
		r.awaitBeat(ctx)
	}
	for failed := 0; ctx.Err() == nil; {
		// Cancelling a statement closes its connection, so a heartbeat gets a moment to finish.
		beatCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), r.times.overdue())
		unlink := context.AfterFunc(ctx, func() { pause(beatCtx, r.times.pulse); cancel() })
		err := r.beat(beatCtx, registered)
		unlink()
		cancel()
		lapse.Reset(time.Until(r.currentLease().until))
		switch {
		case ctx.Err() != nil:
		case err != nil:
			r.fault("heartbeat", err)
			pause(ctx, backoff.Delay(failed, 50*time.Millisecond, r.times.beat/2))
			failed++
		default:
			failed, registered = 0, true
			r.faults.clear("heartbeat")
			r.faults.expire(r.times.overdue())
			r.awaitBeat(ctx)
		}
	}
}

// awaitBeat waits until the next heartbeat is due. A cluster member that runs jobs sends them in
// quick succession: it cannot know when it is reported dead, and they refute such a report.
func (r *Runner) awaitBeat(ctx context.Context) {
	due, pulse := time.After(r.times.beat), time.Tick(r.times.pulse)
	for {
		select {
		case <-pulse:
			if !r.reserved.Replaced() && (r.cfg.Cluster == nil || !r.hasRunning()) {
				continue
			}
		case <-due:
		case <-r.kickBeat:
		case <-ctx.Done():
		}
		return
	}
}

func (r *Runner) hasRunning() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.running) > 0
}

// leave deletes the node's row, so that others rescue at once what it could not release. It also
// stores the schedules that the last workers have registered.
func (r *Runner) leave(ctx context.Context) {
	defer r.reserved.Close()
	timeout := 5 * time.Second
	if ctx.Err() != nil {
		timeout = time.Second
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), timeout)
	defer cancel()
	if err := r.reserved.Do(ctx, func(s *store.Store) error { return s.Leave(ctx, r.id) }); err != nil {
		r.fault("deregister the node", err)
	}
	if _, err := r.register(ctx); err != nil {
		r.fault("register schedules", err)
	}
	r.broadcast(topicWake)
}
