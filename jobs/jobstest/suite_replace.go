package jobstest

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/jobs"
)

func uniqueWhileWaiting(t *testing.T, f *fixture) {
	s := f.newSim(start, nil)
	opts := &jobs.EnqueueOptions{UniqueKey: "k ", UniqueWhileWaiting: true}
	var second int64
	require.NoError(t, jobs.AddWorker(s.Runner, func(ctx context.Context, job *jobs.Job[task]) error {
		if job.Args.N == 1 {
			second = f.enqueue(s, task{N: 2}, opts)
			id, err := s.Runner.Enqueue(ctx, task{N: 3}, opts)
			require.ErrorIs(t, err, jobs.ErrDuplicate)
			require.Equal(t, second, id)
		}
		return nil
	}, nil))

	first := f.enqueue(s, task{N: 1}, opts)
	id, err := s.Runner.Enqueue(t.Context(), task{}, opts)
	require.ErrorIs(t, err, jobs.ErrDuplicate)
	require.Equal(t, first, id)

	ran := s.Tick()
	require.Equal(t, []int64{first, second}, idsOf(ran))
	require.JSONEq(t, `{"Do":"","N":2}`, ran[1].Args)

	for _, bad := range []jobs.EnqueueOptions{
		{Replace: true}, {UniqueKey: "k", UniqueWhileWaiting: true, UniquePeriod: time.Hour},
		{UniqueKey: "k", Debounce: -1}, {UniqueKey: "k", Debounce: 1, RunAt: start},
		{UniqueKey: "k", Replace: true, After: jobs.After(first)},
	} {
		_, err := s.Runner.Enqueue(t.Context(), task{}, &bad)
		require.ErrorContains(t, err, "jobs: EnqueueOptions.")
	}
}

func debounce(t *testing.T, f *fixture) {
	s := f.sim(nil, &jobs.WorkerOptions{Backoff: time.Hour})
	ctx := t.Context()
	for _, opts := range []jobs.EnqueueOptions{{}, {OrderKey: "o"}, {LimitKey: "l"}} {
		opts.UniqueKey = "k"
		opts.Debounce = time.Minute
		id := f.enqueue(s, task{N: 1}, &opts)
		require.Empty(t, s.Advance(50*time.Second))
		require.Equal(t, id, f.enqueue(s, task{N: 2}, &opts))
		require.Empty(t, s.Advance(50*time.Second))

		tx, err := f.handle().BeginTx(ctx, nil)
		require.NoError(t, err)
		_, err = s.Runner.EnqueueTx(ctx, tx, task{N: 3}, &opts)
		require.NoError(t, errors.Join(err, tx.Commit()))

		due := s.Clock.Now().Add(time.Minute)
		ran := s.Advance(time.Hour)
		require.Equal(t, []int64{id}, idsOf(ran))
		require.True(t, due.Equal(ran[0].Started), ran[0].Started)
		require.JSONEq(t, `{"Do":"","N":3}`, ran[0].Args)
	}

	// Replace starts over with a job that waits for a retry.
	failing := s.Do(task{Do: "fail"}, &jobs.EnqueueOptions{UniqueKey: "k"})
	fixed := s.Do(task{}, &jobs.EnqueueOptions{UniqueKey: "k", Replace: true, Priority: 3, Tenant: "t"})
	require.Equal(t, []any{failing.ID, jobs.StateSucceeded, 1, 3, "t"},
		[]any{fixed.ID, fixed.State, fixed.Attempt, fixed.Priority, fixed.Tenant})

	// A job that is postponed gives up its place.
	f.enqueue(s, task{}, &jobs.EnqueueOptions{UniqueKey: "k", LimitKey: "l"})
	behind := f.enqueue(s, task{}, &jobs.EnqueueOptions{LimitKey: "l"})
	f.enqueue(s, task{}, &jobs.EnqueueOptions{UniqueKey: "k", Debounce: time.Hour})
	require.Equal(t, []int64{behind}, idsOf(s.Tick()))
}
