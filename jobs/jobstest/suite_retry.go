package jobstest

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/jobs"
)

// These cases check that retries, pauses, cancellations and cleanup respect the rules of jobs.

func (f *fixture) retry(s *Sim, ids ...int64) {
	f.t.Helper()
	for _, id := range ids {
		require.NoError(f.t, s.Runner.Retry(f.t.Context(), id))
	}
}

func (f *fixture) remove(s *Sim, ids ...int64) {
	f.t.Helper()
	n, err := s.Runner.DeleteMany(f.t.Context(), jobs.Filter{IDs: ids})
	require.NoError(f.t, err)
	require.Len(f.t, ids, n)
}

func dependenciesAfterCleanup(t *testing.T, f *fixture) {
	s := f.sim(&jobs.Config{Keep: time.Hour}, nil)
	ctx := t.Context()
	pruned := f.enqueue(s, task{}, nil)
	deleted := f.enqueue(s, task{Do: "warn"}, &jobs.EnqueueOptions{RunAt: start.Add(50 * time.Minute)})
	broken := f.enqueue(s, task{}, &jobs.EnqueueOptions{RunAt: start.Add(48 * time.Hour)})
	never := f.enqueue(s, task{}, &jobs.EnqueueOptions{RunAt: start.Add(48 * time.Hour)})
	join := f.enqueue(s, task{}, &jobs.EnqueueOptions{After: jobs.After(pruned, deleted, broken)})
	doomed := f.enqueue(s, task{}, &jobs.EnqueueOptions{After: jobs.After(never, broken)})

	s.Advance(40 * time.Minute)
	unseen := f.enqueue(s, task{}, &jobs.EnqueueOptions{After: jobs.After(pruned)})
	require.NoError(t, errors.Join(s.Runner.Cancel(ctx, unseen), s.Runner.Cancel(ctx, broken)))
	require.Equal(t, []int64{deleted}, idsOf(s.Advance(30*time.Minute)), "it ends after the job was cancelled")

	f.remove(s, deleted, never)
	require.Empty(t, s.Jobs(jobs.Filter{IDs: []int64{pruned}}))

	f.retry(s, broken, join, doomed, unseen)
	require.ElementsMatch(t, []int64{broken, join, unseen}, idsOf(s.Tick()))
	require.Contains(t, s.infos([]int64{doomed})[0].Error, "missing")
}

func retryKeepsDependencies(t *testing.T, f *fixture) {
	s := f.sim(nil, nil)
	ctx := t.Context()
	first := f.enqueue(s, task{}, nil)
	second := f.enqueue(s, task{}, &jobs.EnqueueOptions{After: jobs.After(first), Priority: -1})
	third := f.enqueue(s, task{Do: "discard"}, &jobs.EnqueueOptions{After: jobs.After(second), Priority: -2, OrderKey: "k"})
	all := []int64{first, second, third}
	require.Equal(t, all, idsOf(s.Tick()))

	_, err := s.Runner.RetryMany(ctx, jobs.Filter{IDs: all})
	require.NoError(t, err)
	require.Equal(t, all, idsOf(s.Tick()))

	f.remove(s, first)
	f.retry(s, second)
	require.Equal(t, []int64{second}, idsOf(s.Tick()), "its dependency had succeeded")

	f.retry(s, second)
	require.NoError(t, s.Runner.Cancel(ctx, second))
	f.remove(s, second)
	f.retry(s, third)
	require.Empty(t, s.Tick())
	require.Contains(t, s.infos([]int64{third})[0].Error, "did not succeed: cancelled")
}

func retryKeepsOverlap(t *testing.T, f *fixture) {
	s := f.newSim(start, nil)
	broken := true
	require.NoError(t, jobs.AddWorker(s.Runner, func(_ context.Context, job *jobs.Job[task]) error {
		if broken {
			return jobs.Discard(errors.New("broken"))
		} else if found, _ := job.Resume(new(int)); !found {
			return errors.Join(job.Save(t.Context(), 1), jobs.Snooze(time.Minute))
		}
		return nil
	}, nil))

	f.schedule(s, "billing", jobs.Every(time.Hour), &jobs.ScheduleOptions{Overlap: jobs.OverlapQueue})
	ids := idsOf(s.Advance(3 * time.Hour))
	require.Len(t, ids, 3)

	broken = false
	f.retry(s, ids[2])
	require.Equal(t, ids[2:], idsOf(s.Tick()))
	f.retry(s, ids[0], ids[1], ids[1])
	require.Equal(t, []int64{ids[2], ids[0], ids[0], ids[1], ids[1]}, idsOf(s.Advance(10*time.Minute)))
}

func pausedQueueHoldsNoPlace(t *testing.T, f *fixture) {
	s := f.sim(&jobs.Config{Queues: map[string]int{"default": 1, "bulk": 1}}, nil)
	ctx := t.Context()
	bulk := &jobs.EnqueueOptions{Queue: "bulk", LimitKey: "k", Priority: -1}
	admitted := f.enqueue(s, task{}, bulk)
	urgent := f.enqueue(s, task{}, &jobs.EnqueueOptions{LimitKey: "k"})

	require.NoError(t, s.Runner.PauseQueue(ctx, "bulk", true))
	require.Equal(t, []int64{urgent}, idsOf(s.Tick()))

	_, err := s.Runner.EnqueueMany(ctx, slices.Repeat([]jobs.Args{task{}}, 10), bulk)
	require.NoError(t, err)
	require.Equal(t, jobs.StateSucceeded, s.Do(task{}, &jobs.EnqueueOptions{LimitKey: "k"}).State)

	blocker := f.enqueue(s, task{}, &jobs.EnqueueOptions{Queue: "unserved", LimitKey: "k"})
	require.NoError(t, s.Runner.PauseQueue(ctx, "bulk", false))
	require.Empty(t, s.Tick(), "the limit holds")
	f.remove(s, blocker)
	ran := s.Tick()
	require.Len(t, ran, 11)
	require.Equal(t, admitted, ran[0].ID)
}

func pauseAll(t *testing.T, f *fixture) {
	admin := f.sim(nil, nil).Runner
	ctx := t.Context()
	require.NoError(t, errors.Join(admin.PauseQueue(ctx, "new", true), admin.PauseQueue(ctx, "*", true)))
	s := f.sim(&jobs.Config{Queues: map[string]int{"default": 1, "new": 1, "newer": 1}}, nil)
	for _, queue := range []string{"default", "new", "newer"} {
		f.enqueue(s, task{}, &jobs.EnqueueOptions{Queue: queue})
		f.enqueue(s, task{}, &jobs.EnqueueOptions{Queue: queue, Tenant: "a", LimitKey: "k"})
	}

	require.Empty(t, s.Tick())
	require.True(t, s.Runner.Stats().Queues["*"].Paused)
	require.ErrorContains(t, admin.PauseQueue(ctx, "new", false), `resume "*"`)

	require.NoError(t, admin.PauseQueue(ctx, "*", false))
	require.Len(t, s.Tick(), 6)
	require.Empty(t, s.Runner.Stats().Queues)
}

func cancelByKey(t *testing.T, f *fixture) {
	s := f.sim(nil, nil)
	later := start.Add(time.Hour)

	for _, c := range []struct {
		opts   jobs.EnqueueOptions
		filter jobs.Filter
		want   int
	}{
		{jobs.EnqueueOptions{UniqueKey: "a "}, jobs.Filter{UniqueKey: "a "}, 2},
		{jobs.EnqueueOptions{UniqueKey: "a"}, jobs.Filter{UniqueKey: "a", Kind: "task"}, 1},
		{jobs.EnqueueOptions{LimitKey: "b"}, jobs.Filter{LimitKey: "b"}, 2},
		{jobs.EnqueueOptions{OrderKey: "c'"}, jobs.Filter{OrderKey: "c'", Limit: 1}, 1},
		{jobs.EnqueueOptions{Tenant: "d "}, jobs.Filter{Tenant: "d ", Queue: "default"}, 2},
		{jobs.EnqueueOptions{Tenant: "d"}, jobs.Filter{Tenant: "d "}, 0},
	} {
		require.Equal(t, jobs.StateSucceeded, s.Do(task{}, &c.opts).State)
		c.opts.RunAt = later
		f.enqueue(s, task{}, &c.opts)
		f.enqueue(s, other{}, &c.opts)
		n, err := s.Runner.CancelMany(t.Context(), c.filter)
		require.NoError(t, err)
		require.Equal(t, c.want, n, "%+v", c.filter)
	}
}
