package jobstest

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/jobs"
)

func idsOf(infos []jobs.Info) (ids []int64) {
	for _, i := range infos {
		ids = append(ids, i.ID)
	}
	return ids
}

func pauseQueue(t *testing.T, f *fixture) {
	const odd = `it's\{now}?$1`
	s := f.sim(&jobs.Config{Queues: map[string]int{"default": 1, odd: 1}}, nil)
	admin := f.sim(nil, nil).Runner
	ctx := t.Context()
	before := f.enqueue(s, task{}, &jobs.EnqueueOptions{Queue: odd})

	require.NoError(t, admin.PauseQueue(ctx, odd, true))
	require.NoError(t, admin.PauseQueue(ctx, odd, true))
	later := f.enqueue(s, task{}, &jobs.EnqueueOptions{Queue: odd, RunAt: start.Add(time.Second)})
	elsewhere := f.enqueue(s, task{}, nil)
	require.Equal(t, []int64{elsewhere}, idsOf(s.Advance(time.Minute)))
	require.Equal(t, map[string]jobs.QueueRules{odd: {Paused: true}}, s.Runner.Stats().Queues)

	require.NoError(t, admin.PauseQueue(ctx, odd, false))
	require.Equal(t, []int64{before, later}, idsOf(s.Tick()))
	require.ErrorContains(t, admin.PauseQueue(ctx, "two words", true), "without spaces")
}

func rateLimit(t *testing.T, f *fixture) {
	a := f.sim(nil, nil)
	b := f.sim(nil, nil)
	ctx := t.Context()
	limit := jobs.RateLimit{Max: 2, Interval: time.Minute}
	require.NoError(t, a.Runner.SetRateLimit(ctx, "", limit))
	require.Equal(t, jobs.StateSucceeded, a.Do(task{}, nil).State)
	require.NoError(t, b.Runner.SetRateLimit(ctx, "default", limit), "this resets nothing")
	b.Clock.Add(40 * time.Second)

	for range 6 {
		f.enqueue(b, task{}, nil)
	}
	var seconds []float64
	for _, i := range b.Advance(90 * time.Second) {
		seconds = append(seconds, i.Started.Sub(start).Seconds())
	}
	require.Equal(t, []float64{40, 60, 100, 120}, seconds, "the window slides, for both nodes together")

	require.NoError(t, a.Runner.SetRateLimit(ctx, "", jobs.RateLimit{}))
	require.Len(t, b.Tick(), 2)
	for _, bad := range []jobs.RateLimit{{Max: 1}, {Interval: time.Second}, {Max: -1, Interval: time.Second}} {
		require.ErrorContains(t, a.Runner.SetRateLimit(ctx, "", bad), "use 1 to")
	}
}

func orderKey(t *testing.T, f *fixture) {
	s := f.sim(&jobs.Config{Queues: map[string]int{"default": 1, "b": 1}},
		&jobs.WorkerOptions{MaxAttempts: 3, Backoff: time.Minute})
	key := &jobs.EnqueueOptions{OrderKey: "ü"}
	ctx := t.Context()

	first := f.enqueue(s, task{Do: "twice"}, key)
	for range 4 {
		require.NoError(t, s.Runner.Cancel(ctx, f.enqueue(s, task{}, key)))
	}

	second := f.enqueue(s, task{Do: "discard"}, &jobs.EnqueueOptions{OrderKey: "ü", Queue: "b", Priority: -1})
	third := f.enqueue(s, task{}, &jobs.EnqueueOptions{OrderKey: "ü", LimitKey: "l"})
	otherKey := f.enqueue(s, task{}, &jobs.EnqueueOptions{OrderKey: "ü "})

	require.NoError(t, s.Runner.Retry(ctx, third), "it keeps its place in line")
	require.Equal(t, []int64{first, otherKey}, idsOf(s.Tick()))
	require.Equal(t, []int64{first, first, second, third}, idsOf(s.Advance(time.Hour)))

	// A finished job that is retried waits for the job that has the turn, which is of another kind.
	head := f.enqueue(s, other{}, key)
	tx, err := f.handle().BeginTx(ctx, nil)
	require.NoError(t, err)
	last, err := s.Runner.EnqueueTx(ctx, tx, task{}, key)
	require.NoError(t, errors.Join(err, tx.Commit()))

	require.NoError(t, s.Runner.Retry(ctx, second))
	require.Empty(t, s.Tick())
	require.NoError(t, s.Runner.Cancel(ctx, head))
	ran := s.Tick()
	require.Equal(t, []int64{second, last}, idsOf(ran))
	require.Equal(t, "ü", ran[0].OrderKey)
}

func dependencies(t *testing.T, f *fixture) {
	s := f.sim(&jobs.Config{Keep: time.Minute}, nil)
	ctx := t.Context()
	after := func(ids ...int64) *jobs.EnqueueOptions { return &jobs.EnqueueOptions{After: jobs.After(ids...)} }
	early := f.enqueue(s, task{Do: "warn"}, nil)
	late := f.enqueue(s, task{}, &jobs.EnqueueOptions{RunAt: start.Add(time.Hour)})
	join := f.enqueue(s, task{}, &jobs.EnqueueOptions{After: jobs.After(late, early, early), OrderKey: "k"})
	behind := f.enqueue(s, task{}, &jobs.EnqueueOptions{OrderKey: "k"})

	require.Equal(t, []int64{early}, idsOf(s.Advance(30*time.Minute)))
	require.Equal(t, []int64{early, late}, s.infos([]int64{join})[0].After)

	_, err := s.Runner.Enqueue(ctx, task{}, after(early))
	require.ErrorIs(t, err, jobs.ErrNotFound, "it has been pruned")
	require.Equal(t, []int64{late, join, behind}, idsOf(s.Advance(30*time.Minute)))

	// A failure spreads, and Retry resumes.
	root := f.enqueue(s, task{}, nil)
	child := f.enqueue(s, task{}, after(root, late))
	grandchild := f.enqueue(s, task{}, after(child))

	require.NoError(t, s.Runner.Cancel(ctx, root))
	require.Empty(t, s.Tick())
	require.NoError(t, s.Runner.Retry(ctx, child))
	require.Empty(t, s.Tick())

	infos := s.infos([]int64{child, grandchild})
	require.Equal(t, []string{jobs.StateCancelled, jobs.StateCancelled}, statesOf(infos))
	require.Equal(t, fmt.Sprintf("dependency %d did not succeed: cancelled", root), infos[0].Error)

	for _, id := range []int64{root, child, grandchild} {
		require.NoError(t, s.Runner.Retry(ctx, id))
	}
	require.Equal(t, []int64{root, child, grandchild}, idsOf(s.Tick()))

	tx, err := f.handle().BeginTx(ctx, nil)
	require.NoError(t, err)
	itself, err := s.Runner.EnqueueTx(ctx, tx, task{}, after(grandchild+1))
	require.NoError(t, errors.Join(err, tx.Commit()))
	require.Empty(t, s.Tick())
	require.Contains(t, s.infos([]int64{itself})[0].Error, "missing")

	_, err = s.Runner.Enqueue(ctx, task{}, after(0))
	require.ErrorContains(t, err, "EnqueueOptions.After")
}

func retryPolicy(t *testing.T, f *fixture) {
	policy := func(attempt int, err error) (time.Duration, bool) {
		if err.Error() == "not yet" {
			panic("broken policy")
		}
		return time.Duration(attempt) * time.Hour, attempt < 3
	}

	s := f.sim(nil, &jobs.WorkerOptions{RetryPolicy: jobs.RetryFunc(policy)})
	f.enqueue(s, task{Do: "fail"}, nil)
	ran := s.Advance(24 * time.Hour)
	require.Equal(t, []string{jobs.StateRetryable, jobs.StateRetryable, jobs.StateFailed}, statesOf(ran))
	require.Equal(t, start.Add(3*time.Hour), ran[2].Started)

	require.Equal(t, jobs.StateFailed, s.Do(task{Do: "fail"}, &jobs.EnqueueOptions{MaxAttempts: 1}).State)
	i := s.Do(task{Do: "twice"}, nil)
	require.Equal(t, jobs.StateRetryable, i.State)
	require.Contains(t, i.Error, "broken policy")
}

func deadlineAfterStart(t *testing.T, f *fixture) {
	s := f.newSim(start, nil)
	pieces := 0
	require.NoError(t, jobs.AddWorker(s.Runner, func(context.Context, *jobs.Job[task]) error {
		pieces++
		if pieces == 1 {
			return jobs.Snooze(time.Hour)
		}
		return nil
	}, nil))

	f.schedule(s, "export", jobs.Daily("11:00"), &jobs.ScheduleOptions{StartDeadline: time.Minute})
	require.Equal(t, []string{jobs.StatePending, jobs.StateSucceeded}, statesOf(s.Advance(2*time.Hour)))
}
