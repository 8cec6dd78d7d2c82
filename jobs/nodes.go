package jobs

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/nines-go/nines/jobs/internal/store"
)

// sighting is what this process has seen of another node's row. It uses the local clock only, so a
// step of the database's clock evicts no live node.
type sighting struct {
	beat   int64
	since  time.Time // when beat was first seen
	report *report
}

// report is the cluster's unconfirmed claim that a node is dead.
type report struct {
	beat   int64     // of the node when the report came
	checks int       // that found no new heartbeat
	last   time.Time // of those checks
}

// reportChecks is the number of checks, half a pulse apart, that confirm a report. Counting checks
// instead of time leaves out the time in which this process or the database stalled.
const reportChecks = 8

// observer finds dead nodes.
type observer struct {
	seen    map[string]*sighting // by process
	members []string             // the cluster's last view
	named   bool                 // the rows of this node's earlier processes have been deleted
	waited  time.Time            // when rescue last waited for a unique key
}

// dead returns the nodes to evict, and whether a report is still open. own is this node's lease.
func (o *observer) dead(nodes []store.Node, alive []string, own lease, t times, now time.Time) (dead []store.Node, open bool) {
	seen := make(map[string]*sighting, len(nodes))
	for _, n := range nodes {
		s := cmp.Or(o.seen[n.ID], &sighting{beat: n.Beat, since: now})
		seen[n.ID] = s
		switch {
		case alive == nil || slices.Contains(alive, n.Name):
			s.report = nil
		case slices.Contains(o.members, n.Name):
			s.report = &report{beat: n.Beat}
		case s.report != nil && n.Beat > s.report.beat+1: // one may have been in flight in a crash
			s.report = nil
		case s.report != nil && n.Beat != s.beat:
			s.report.checks = 0
		}
		if n.Beat != s.beat {
			s.beat, s.since = n.Beat, now
		}
		if now.Sub(own.renewed) > t.overdue() {
			continue // this process cannot write either
		}
		expired := min(now.Sub(s.since), now.Sub(own.steadySince)) >= t.lease
		// After a database failure, the other node may still be reconnecting.
		if p := s.report; p != nil && now.Sub(own.troubled) > t.overdue() {
			if open = true; now.Sub(p.last) >= t.pulse/2 {
				p.checks, p.last = p.checks+1, now
			}
			expired = expired || p.checks >= reportChecks
		}
		if expired {
			dead = append(dead, n)
		}
	}
	o.seen, o.members = seen, alive
	return dead, open
}

// watch evicts dead nodes, rescues their jobs and passes on cancel requests.
func (r *Runner) watch(ctx context.Context) (time.Duration, error) {
	r.findStuck()
	var alive []string
	if r.cfg.Cluster != nil {
		alive = r.cfg.Cluster.Alive()
	}
	if alive != nil && !r.observer.named {
		// A cluster has one member with each ID, so a node that restarts need not wait for its lease.
		found, err := r.store.DeletePredecessors(ctx, r.nodeName(), r.id)
		if err != nil {
			return 0, err
		}
		if r.observer.named = true; found {
			r.log.Info("jobs: rescuing the jobs of this node's previous process", "node", r.nodeName())
		}
	}
	nodes, err := r.otherNodes(ctx)
	if err != nil {
		return 0, err
	}
	dead, open := r.observer.dead(nodes, alive, r.currentLease(), r.times, time.Now())
	wait := r.times.watch
	if open {
		wait = min(wait, r.times.pulse/2)
	}
	return wait, errors.Join(r.evict(ctx, dead), r.rescue(ctx), r.pollCancels(ctx))
}

func (r *Runner) otherNodes(ctx context.Context) ([]store.Node, error) {
	nodes, err := r.store.Nodes(ctx)
	return slices.DeleteFunc(nodes, func(n store.Node) bool { return n.ID == r.id }), err
}

// evict deletes the rows of the nodes, except those that have sent a heartbeat since they were read.
func (r *Runner) evict(ctx context.Context, nodes []store.Node) error {
	for _, n := range nodes {
		evicted, err := r.store.Evict(ctx, n.ID, n.Beat)
		if err != nil {
			return err
		}
		if evicted {
			r.log.Warn("jobs: evicted a dead node", "node", n.Name, "incarnation", n.ID,
				"silent", time.Duration(n.AgeUS)*time.Microsecond)
		}
	}
	return nil
}

// pollCancels cancels the local jobs whose cancellation is requested, in case a message was lost.
func (r *Runner) pollCancels(ctx context.Context) error {
	if !r.hasRunning() {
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
