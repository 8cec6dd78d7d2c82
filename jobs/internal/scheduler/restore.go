package scheduler

import (
	"context"
	"maps"
	"slices"
	"time"
)

// markStep is the distance between two marks of a witness. It is more than the heartbeats of a
// process's life, so they alone never reach a mark.
const markStep = 1 << 32

// witnessRate is how many rows a second an idle node reads, on average, to find removed schedules.
const witnessRate = 50

// A witness distinguishes a schedule that the database has lost from one that another process has
// removed, which leaves no trace. After storing schedules, a process raises its heartbeat counter
// to a new mark. A failover loses only the latest commits, so a database that has the mark has also
// received the schedules. An eviction removes the mark too, so a schedule counts as lost only if
// the server has changed as well.
type witness struct {
	stored map[string]*Entry // what Flush has written, and nobody has removed
	mark   int64
	server string // where stored was last seen
	pace   Pace   // of the search for removed schedules on that server
}

// Restore is like Flush, but also writes the schedules of Add again that a failover or a restore has
// lost. node identifies this process in nines_job_nodes, and changes is as for Pace.Due. What it has
// not written within limit stays pending.
func (s *Scheduler) Restore(ctx context.Context, node string, changes int64, limit time.Duration) (wrote bool, err error) {
	end := time.Now().Add(limit)
	var idle bool
	var beat int64
	err = s.serialized(ctx, func() (err error) {
		idle = !s.HasPending() && len(s.witness.stored) == 0
		if !idle {
			beat, err = s.findLost(ctx, node, changes)
		}
		return err
	})
	if err != nil || idle {
		return false, err
	}

	if wrote, err = s.flushUntil(ctx, end); err != nil {
		return wrote, err
	}

	return wrote, s.serialized(ctx, func() error {
		if s.witness.server == "" || beat >= s.witness.mark {
			return nil
		}
		return s.store.Nodes().RaiseBeat(ctx, node, s.witness.server, s.witness.mark)
	})
}

// findLost makes the lost schedules pending, and returns the node's heartbeat counter.
func (s *Scheduler) findLost(ctx context.Context, node string, changes int64) (beat int64, err error) {
	w := &s.witness
	server, beat, err := s.store.Nodes().Beat(ctx, node)
	if err != nil || server == "" {
		return 0, err
	}
	if server == w.server && !w.pace.Due(changes) {
		return beat, nil
	}

	missing, err := s.store.Schedules().Missing(ctx, slices.Collect(maps.Keys(w.stored)))
	if err != nil {
		return 0, err
	}
	if len(missing) > 0 { // A failover may have come between the queries.
		searched := server
		if server, beat, err = s.store.Nodes().Beat(ctx, node); err != nil {
			return 0, err
		}
		if server != searched {
			return s.findLost(ctx, node, changes)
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
	w.pace.Done(changes, len(w.stored), witnessRate)
	return beat, nil
}
