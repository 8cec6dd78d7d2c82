package jobstest

import (
	"database/sql"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/jobs"
)

func exactKeys(t *testing.T, f *fixture) {
	s := f.sim(nil, nil)
	for _, key := range []string{"report", "report ", "report  ", "Report", "réport", " "} {
		opts := &jobs.EnqueueOptions{UniqueKey: key}
		id := f.enqueue(s, other{}, opts)
		again, err := s.Runner.Enqueue(t.Context(), other{}, opts)
		require.ErrorIs(t, err, jobs.ErrDuplicate)
		require.Equal(t, id, again)
		found := s.Jobs(jobs.Filter{UniqueKey: key})
		require.Len(t, found, 1)
		require.Equal(t, key, found[0].UniqueKey)
	}
	require.Empty(t, s.Jobs(jobs.Filter{Kind: "other "}))

	f.enqueue(s, task{}, &jobs.EnqueueOptions{LimitKey: "k", Queue: "unserved"})
	ran := s.Do(task{}, &jobs.EnqueueOptions{LimitKey: "k "})
	require.Equal(t, []string{jobs.StateSucceeded, "k "}, []string{ran.State, ran.LimitKey})

	// A transaction whose snapshot is older than the other job still gets that job's ID.
	if db := f.handle(); db.DriverName() == "mysql" {
		tx, err := db.BeginTx(t.Context(), &sql.TxOptions{Isolation: sql.LevelRepeatableRead})
		require.NoError(t, err)
		defer tx.Rollback()
		require.NoError(t, tx.QueryRow(`SELECT count(*) FROM nines_jobs`).Scan(new(int)))

		opts := &jobs.EnqueueOptions{UniqueKey: "late"}
		id := f.enqueue(s, other{}, opts)
		again, err := s.Runner.EnqueueTx(t.Context(), tx, other{}, opts)
		require.ErrorIs(t, err, jobs.ErrDuplicate)
		require.Equal(t, id, again)
	}
}

func uniquePeriod(t *testing.T, f *fixture) {
	s := f.sim(&jobs.Config{Keep: time.Minute}, nil)
	opts := jobs.EnqueueOptions{UniqueKey: "digest", UniquePeriod: time.Hour}
	s.Tick()

	var ids [4]int64
	var errs [4]error
	var wg sync.WaitGroup
	for i := range ids {
		wg.Go(func() { ids[i], errs[i] = s.Runner.Enqueue(t.Context(), task{}, &opts) })
	}
	wg.Wait()

	for i, err := range errs {
		require.True(t, err == nil || errors.Is(err, jobs.ErrDuplicate), err)
		require.Equal(t, ids[0], ids[i])
	}

	require.Len(t, s.Advance(29*time.Minute), 1)
	require.Empty(t, s.Jobs(jobs.Filter{}), "the job is pruned")
	id, err := s.Runner.Enqueue(t.Context(), task{}, &opts)
	require.ErrorIs(t, err, jobs.ErrDuplicate)
	require.Equal(t, ids[0], id)

	f.enqueue(s, other{}, &opts)
	s.Clock.Add(time.Minute)
	f.enqueue(s, other{}, &opts) // although the one of the last period is still pending

	opts.RunAt = start.Add(2 * time.Hour)
	tx, err := f.handle().BeginTx(t.Context(), nil)
	require.NoError(t, err)
	_, err = s.Runner.EnqueueTx(t.Context(), tx, other{}, &opts)
	require.NoError(t, errors.Join(err, tx.Rollback()))
	f.enqueue(s, other{}, &opts)
	require.Len(t, s.Jobs(jobs.Filter{UniqueKey: "digest@2026-03-22T12:00:00Z/1h0m0s"}), 1)

	s.Advance(2 * time.Hour)
	opts.RunAt = start
	f.enqueue(s, task{}, &opts) // the first period has been pruned

	_, err = s.Runner.Enqueue(t.Context(), task{}, &jobs.EnqueueOptions{UniquePeriod: time.Hour})
	require.ErrorContains(t, err, "without UniqueKey")
}
