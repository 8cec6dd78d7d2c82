package scheduler

import (
	"context"
	"maps"
	"slices"
)

// markStep is more than the heartbeats of a process's life.
const markStep = 1 << 32

// A witness tells a schedule that the database has lost from one that another process has removed,
// which leaves no trace. After storing schedules, a process raises its heartbeat counter to a new
// mark. Commits are lost from the end, so a database that has the mark has received the schedules.
// An eviction removes the mark too, so a loss also takes a change of server.
type witness struct {
	stored map[string]*Entry // what Flush has written, and nobody has removed
	mark   int64
	server string // where stored was last seen
}

// Restore is like Flush, but also writes the schedules of Add again that a failover or a restore has
// lost. node identifies this process in nines_job_nodes.
func (s *Scheduler) Restore(ctx context.Context, node string) (wrote bool, err error) {
	err = s.serialized(ctx, func() error {
		s.mu.Lock()
		idle := len(s.pending)+len(s.witness.stored) == 0
		s.mu.Unlock()
		if idle {
			return nil
		}
		beat, err := s.findLost(ctx, node)
		if err == nil {
			wrote, err = s.flush(ctx)
		}
		if err != nil || s.witness.server == "" || beat >= s.witness.mark {
			return err
		}
		return s.store.Nodes().RaiseBeat(ctx, node, s.witness.server, s.witness.mark)
	})
	return wrote, err
}

// findLost makes the lost schedules pending, and returns the node's heartbeat counter.
func (s *Scheduler) findLost(ctx context.Context, node string) (beat int64, err error) {
	w := &s.witness
	server, beat, err := s.store.Nodes().Beat(ctx, node)
	if err != nil || server == "" {
		return 0, err
	}
	missing, err := s.store.Schedules().Missing(ctx, slices.Collect(maps.Keys(w.stored)))
	if err != nil {
		return 0, err
	}
	if len(missing) > 0 { // A failover may have come between the queries.
		if server, beat, err = s.store.Nodes().Beat(ctx, node); err != nil {
			return 0, err
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, name := range missing {
		if w.server != "" && server != w.server && beat < w.mark {
			s.log.Warn("jobs: the database has lost a schedule, which is stored again", "schedule", name)
			s.pending[name] = w.stored[name]
		}
		delete(w.stored, name)
	}
	w.server = server
	return beat, nil
}
