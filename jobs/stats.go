package jobs

import (
	"context"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/nines-go/nines/jobs/internal/store"
)

// Stats is a snapshot of a Runner. Its cluster-wide fields are read from the database every few
// seconds. Counts of jobs are lower bounds once there are more than 10,000.
type Stats struct {
	// Live counts the cluster's unfinished jobs by Info.State: pending, running and retryable.
	Live map[string]int64
	// Backlog counts the jobs that are ready to run, by queue. Unserved counts those that no node
	// can run, by kind and queue ("export/default"). It leaves out paused queues.
	Backlog, Unserved map[string]int64
	// OldestWait is how long the oldest of those jobs has been ready, leaving out paused queues.
	OldestWait time.Duration
	// Queues has the queues that are paused or have a rate limit.
	Queues map[string]QueueRules
	// Schedules lists all schedules in the database, sorted by name.
	Schedules []ScheduleInfo
	// Nodes are the processes that run a Runner on this database.
	Nodes []NodeInfo
	// AsOf is when the fields above were read, by this machine's clock.
	AsOf time.Time

	// Running are the jobs in this process.
	Running []RunningInfo
	// Room is how many more jobs of each queue this process would take.
	Room map[string]int64
	// Scheduling reports whether this process is scheduling.
	Scheduling bool
	// These count the outcomes of attempts in this process since New. Retried counts failures that
	// will be retried, GivenBack attempts that were interrupted, and Taken results that were refused
	// because the job had been rescued.
	Succeeded, Warned, Failed, Retried, Cancelled, Skipped, Discarded, Snoozed, GivenBack, Taken int64
	// Kinds has the counts of each kind that this process has a worker for.
	Kinds map[string]KindStats
	// Slots counts the slots that this process enqueued, Rescued the jobs that it took from dead
	// nodes, and Faults its database errors.
	Slots, Rescued, Faults int64
}

// KindStats counts the attempts at one kind of job in this process since New.
type KindStats struct {
	// Attempts counts all that have ended. Succeeded includes warnings, and Failed includes
	// discarded jobs.
	Attempts, Succeeded, Failed, Retried int64
	// RunTime is the total duration of the attempts. StartDelay is the total time that their jobs
	// were due before they started.
	RunTime, StartDelay time.Duration
}

// ScheduleInfo is a schedule as it is in the database.
type ScheduleInfo struct {
	// Name identifies the schedule. Spec is its rule ("cron 0 3 * * *", "every 10m0s"), TimeZone the
	// rule's zone ("" is UTC), and Kind the kind of its jobs.
	Name, Spec, TimeZone, Kind string
	// Paused reports that the schedule enqueues no jobs.
	Paused bool
	// NoWorker reports that no node can run the schedule's jobs.
	NoWorker bool
	// Next is the next due time, or zero if there is none.
	Next time.Time
	// Last is the latest slot, or zero if there has been none. LastState is the Info.State of its
	// job, or "" if that has been pruned.
	Last      time.Time
	LastState string
}

// NodeInfo is one process that runs a Runner.
type NodeInfo struct {
	// Node is the cluster ID, "" without a cluster, and Host the machine's name.
	Node, Host string
	// Scheduling reports whether the node is scheduling, and Working whether it runs jobs.
	Scheduling, Working bool
	// Kinds and Queues list the jobs that the node runs. They are empty if it does not report them.
	Kinds, Queues []string
	// Seen is its last heartbeat, by the database's clock.
	Seen time.Time
}

// RunningInfo is an attempt in this process.
type RunningInfo struct {
	// ID, Kind, Queue and Attempt are as in Info.
	ID      int64
	Kind    string
	Queue   string
	Attempt int
	// Since is when it began, by this machine's clock.
	Since time.Time
	// Stuck reports that the worker has not returned although its context ended seconds ago.
	Stuck bool
}

type counters struct {
	succeeded, warned, failed, retried, cancelled, skipped, discarded, snoozed, givenBack, taken, slots, rescued, faults atomic.Int64
}

func (c *counters) count(outcome string) {
	switch outcome {
	case store.OutSucceeded:
		c.succeeded.Add(1)
	case store.OutWarning:
		c.warned.Add(1)
	case store.OutFailed:
		c.failed.Add(1)
	case store.OutRetryable:
		c.retried.Add(1)
	case store.OutCancelled:
		c.cancelled.Add(1)
	case store.OutSkipped:
		c.skipped.Add(1)
	case store.OutDiscarded:
		c.discarded.Add(1)
	case store.OutSnoozed:
		c.snoozed.Add(1)
	case store.OutPending:
		c.givenBack.Add(1)
	default:
		c.taken.Add(1)
	}
}

// snapshot is what refresh read; guarded by Runner.mu.
type snapshot struct {
	live, backlog, unserved map[string]int64
	foreign                 map[string]int64 // ready jobs that have no worker here, by queue
	oldest                  time.Duration
	schedules               []ScheduleInfo
	nodes                   []NodeInfo
	at                      time.Time
}

const (
	snapshotAge = 2 * time.Second
	countTo     = 10_000 // a longer backlog is only looked at so far
)

func (r *Runner) statsLoop(ctx context.Context) {
	r.loop(ctx, "read statistics", r.kickStats, func(ctx context.Context) (time.Duration, error) {
		if r.currentLease().renewed.IsZero() {
			return r.times.watch, nil // without this node's row, its own queues would seem unserved
		}
		return r.refresh(ctx)
	})
}

// refresh reads the cluster-wide part of Stats if it is old, and returns the time until it should
// be called again. That time grows if there are many long backlogs to count.
func (r *Runner) refresh(ctx context.Context) (time.Duration, error) {
	began := time.Now()
	r.mu.Lock()
	left := snapshotAge - began.Sub(r.snapshot.at)
	r.mu.Unlock()
	if left > 0 {
		return left, nil
	}
	err := r.readSnapshot(ctx)
	return min(max(10*time.Since(began), snapshotAge/2), 3*snapshotAge), err
}

func (r *Runner) readSnapshot(ctx context.Context) error {
	s := snapshot{
		live: map[string]int64{}, backlog: map[string]int64{}, unserved: map[string]int64{},
		foreign: map[string]int64{}, at: time.Now(),
	}
	rules, err := r.store.QueueRules(ctx)
	if err != nil {
		return err
	}
	nodes, err := r.store.Nodes(ctx)
	if err != nil {
		return err
	}
	for _, n := range nodes {
		s.nodes = append(s.nodes, NodeInfo{
			Node: n.Name, Host: n.Host, Scheduling: n.Scheduling, Working: n.Working,
			Kinds: strings.Fields(n.Kinds), Queues: strings.Fields(n.Queues), Seen: instant(n.SeenUS),
		})
	}
	counts, err := r.store.Counts(ctx, countTo)
	if err != nil {
		return err
	}
	for _, c := range counts {
		s.live[c.Outcome] += c.Jobs
		if c.State == store.Ready {
			s.backlog[c.Queue] += c.Jobs
			if r.workers[c.Kind] == nil {
				s.foreign[c.Queue] += c.Jobs
			}
			if rules[c.Queue].Paused {
				continue
			}
			s.oldest = max(s.oldest, time.Duration(c.OldestUS)*time.Microsecond)
			if !s.served(c.Kind, c.Queue) {
				s.unserved[c.Kind+"/"+c.Queue] += c.Jobs
			}
		}
	}
	schedules, err := r.store.ScheduleStatuses(ctx)
	if err != nil {
		return err
	}
	for _, c := range schedules {
		i := ScheduleInfo{
			Name: c.Name, Spec: c.Spec, TimeZone: c.Zone, Kind: c.Kind, Paused: c.Paused,
			NoWorker: !s.served(c.Kind, c.Queue), Last: instant(c.LastUS), LastState: c.LastOutcome,
		}
		if c.NextUS != store.Never {
			i.Next = instant(c.NextUS)
		}
		s.schedules = append(s.schedules, i)
	}
	r.mu.Lock()
	r.snapshot = s
	r.mu.Unlock()
	return nil
}

// served reports whether a node takes jobs of a kind in a queue. One that works and does not say on what may take any.
func (s *snapshot) served(kind, queue string) bool {
	return slices.ContainsFunc(s.nodes, func(n NodeInfo) bool {
		return n.Working && (len(n.Kinds) == 0 || slices.Contains(n.Kinds, kind) && slices.Contains(n.Queues, queue))
	})
}

// Stats returns a snapshot without querying the database.
func (r *Runner) Stats() Stats {
	r.mu.Lock()
	s := Stats{
		Live: maps.Clone(r.snapshot.live), Backlog: maps.Clone(r.snapshot.backlog), Unserved: maps.Clone(r.snapshot.unserved), OldestWait: r.snapshot.oldest,
		Schedules: slices.Clone(r.snapshot.schedules), Nodes: slices.Clone(r.snapshot.nodes), AsOf: r.snapshot.at, Room: map[string]int64{},
	}
	s.Kinds = make(map[string]KindStats, len(r.workers))
	for kind, w := range r.workers {
		s.Kinds[kind] = w.stats
	}
	if queues, _ := r.serves(); r.running != nil {
		for _, queue := range queues {
			s.Room[queue] = int64(max(r.cfg.Queues[queue]-r.busy[queue], 0))
		}
	}
	for _, e := range r.running {
		s.Running = append(s.Running, RunningInfo{ID: e.id, Kind: e.kind, Queue: e.queue, Attempt: e.counted(), Since: e.began, Stuck: e.stuck()})
	}
	r.mu.Unlock()
	slices.SortFunc(s.Running, func(a, b RunningInfo) int { return int(min(max(a.ID-b.ID, -1), 1)) })
	s.Queues = map[string]QueueRules{}
	for queue, q := range r.promoter.queueRules() {
		s.Queues[queue] = QueueRules{q.Paused, RateLimit{q.RateMax, time.Duration(q.RateUS) * time.Microsecond}}
	}
	c := &r.counters
	s.Scheduling = r.scheduling.Load()
	s.Succeeded, s.Warned, s.Failed, s.Retried, s.Cancelled = c.succeeded.Load(), c.warned.Load(), c.failed.Load(), c.retried.Load(), c.cancelled.Load()
	s.Skipped, s.Discarded, s.Snoozed, s.GivenBack, s.Taken = c.skipped.Load(), c.discarded.Load(), c.snoozed.Load(), c.givenBack.Load(), c.taken.Load()
	s.Slots, s.Rescued, s.Faults = c.slots.Load(), c.rescued.Load(), c.faults.Load()
	return s
}
