package jobstest

import (
	"context"
	"database/sql"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/jobs"
)

func bulk(t *testing.T, f *fixture) {
	ctx := t.Context()
	s := f.sim(nil, nil)
	db := f.handle()
	r := s.Runner
	count := func(n int, err error) int {
		t.Helper()
		require.NoError(t, err)
		return n
	}

	require.NoError(t, r.Migrate(ctx))
	const many = 520 // more than one batch
	for n, end := range map[int]func(*sql.Tx) error{2: (*sql.Tx).Rollback, many: (*sql.Tx).Commit} {
		tx, err := db.BeginTx(ctx, nil)
		require.NoError(t, err)
		require.Equal(t, n, count(r.EnqueueManyTx(ctx, tx, slices.Repeat([]jobs.Args{other{}}, n), nil)))
		require.NoError(t, end(tx))
	}

	for _, all := range []jobs.Filter{{}, {Limit: 1}, {States: []string{}}} {
		_, err := r.DeleteMany(ctx, all)
		require.ErrorContains(t, err, "selects every job")
	}
	require.Zero(t, count(r.DeleteMany(ctx, jobs.Filter{IDs: []int64{}})))

	others := jobs.Filter{Kind: "other"}
	bystander := f.enqueue(s, task{}, nil)
	require.Equal(t, many, count(r.CancelMany(ctx, others)))
	require.Zero(t, count(r.CancelMany(ctx, others)))
	require.Equal(t, 3, count(r.RetryMany(ctx, jobs.Filter{Kind: "other", Limit: 3})))
	require.Equal(t, many-3, count(r.DeleteMany(ctx, jobs.Filter{States: []string{jobs.StateCancelled}})))
	require.Equal(t, []string{jobs.StatePending, jobs.StatePending, jobs.StatePending}, statesOf(s.Jobs(others)))
	require.Equal(t, []string{jobs.StateSucceeded}, statesOf(s.Tick()))

	// Only one of two jobs with the same unique key can be live again.
	for range 2 {
		s.Do(task{Do: "discard"}, &jobs.EnqueueOptions{UniqueKey: "k"})
	}
	require.Equal(t, 1, count(r.RetryMany(ctx, jobs.Filter{States: []string{jobs.StateDiscarded}})))

	// Deleting a job frees its order key, and fails its dependents unless it had succeeded.
	head := f.enqueue(s, other{}, &jobs.EnqueueOptions{OrderKey: "o"})
	waiting := jobs.Filter{IDs: []int64{
		f.enqueue(s, task{}, &jobs.EnqueueOptions{OrderKey: "o"}),
		f.enqueue(s, task{}, &jobs.EnqueueOptions{After: jobs.After(head)}),
		f.enqueue(s, task{}, &jobs.EnqueueOptions{After: jobs.After(bystander)}),
	}}
	require.Len(t, s.Jobs(jobs.Filter{OrderKey: "o"}), 2)
	require.Equal(t, 2, count(r.DeleteMany(ctx, jobs.Filter{IDs: []int64{head, bystander}})))
	s.Tick()
	require.Equal(t, []string{jobs.StateSucceeded, jobs.StateCancelled, jobs.StateSucceeded}, statesOf(s.Jobs(waiting)))

	// A running job can be cancelled but not deleted.
	require.NoError(t, jobs.AddWorker(r, func(context.Context, *jobs.Job[other]) error {
		require.Equal(t, 2, count(r.DeleteMany(ctx, others)))
		require.Equal(t, 1, count(r.CancelMany(ctx, others)))
		require.Equal(t, []string{jobs.StateCancelRequested}, statesOf(s.Jobs(others)))
		return nil
	}, nil))
	require.Len(t, s.Tick(), 1)
}

func waitForJob(t *testing.T, f *fixture) {
	s := f.sim(nil, nil)
	client := f.sim(&jobs.Config{Poll: 20 * time.Millisecond}, nil).Runner
	job := s.Do(task{Do: "fail"}, &jobs.EnqueueOptions{MaxAttempts: 2})
	_, err := client.Wait(t.Context(), job.ID+1)
	require.ErrorIs(t, err, jobs.ErrNotFound)

	var ended jobs.Info
	done := make(chan error, 1)
	go func() {
		var err error
		ended, err = client.Wait(t.Context(), job.ID)
		done <- err
	}()

	short, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	_, err = client.Wait(short, job.ID)
	require.ErrorIs(t, err, context.DeadlineExceeded, "a job that will be retried has not ended")
	s.Advance(time.Minute)
	require.NoError(t, <-done)
	require.Equal(t, jobs.StateFailed, ended.State)
	require.Len(t, ended.Errors, 2)
}
