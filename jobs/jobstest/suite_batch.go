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

func enqueueAll(t *testing.T, f *fixture) {
	s := f.sim(nil, nil)
	ctx := t.Context()
	all := make([]jobs.EnqueueRequest, 600)
	for i := range all {
		all[i] = jobs.EnqueueRequest{Args: other{V: i}, Options: jobs.EnqueueOptions{Priority: max(i-549, 0)}}
		if i > 580 {
			all[i].Options.OrderKey = fmt.Sprint(i % 2)
			all[i].Options.RunAt = start.Add(time.Hour)
		}
	}

	ids, err := s.Runner.EnqueueAll(ctx, all)
	require.NoError(t, err)

	tx, err := f.handle().BeginTx(ctx, nil)
	require.NoError(t, err)
	more, err := s.Runner.EnqueueAllTx(ctx, tx, all[:3])
	require.NoError(t, errors.Join(err, tx.Commit()))

	stored := s.Jobs(jobs.Filter{})
	require.Equal(t, append(ids, more...), idsOf(stored))
	for i, job := range stored {
		require.Equal(t, []any{fmt.Sprintf(`{"V":%d}`, i%600), max(i%600-549, 0)}, []any{job.Args, job.Priority})
	}

	all[599].Options.Batch = ids[0]
	ids, err = s.Runner.EnqueueAll(ctx, all[590:])
	require.ErrorIs(t, err, jobs.ErrNotFound)
	require.Empty(t, ids)
	require.Len(t, s.Jobs(jobs.Filter{}), len(stored))
}

func (f *fixture) openBatch(s *Sim, opts *jobs.EnqueueOptions) int64 {
	f.t.Helper()
	id, err := s.Runner.OpenBatch(f.t.Context(), task{Do: "callback"}, opts)
	require.NoError(f.t, err)
	return id
}

func (f *fixture) progress(s *Sim, batch int64) jobs.BatchInfo {
	f.t.Helper()
	info, err := s.Runner.Batch(f.t.Context(), batch)
	require.NoError(f.t, err)
	return info
}

func batch(t *testing.T, f *fixture) {
	s := f.newSim(start, &jobs.Config{Keep: time.Minute})
	ctx := t.Context()
	var seen []jobs.BatchInfo
	require.NoError(t, jobs.AddWorker(s.Runner, func(ctx context.Context, job *jobs.Job[task]) error {
		switch job.Args.Do {
		case "callback":
			seen = append(seen, f.progress(s, job.ID))
		case "grow":
			batch, err := job.Batch(ctx)
			require.NoError(t, err)
			f.enqueue(s, task{}, &jobs.EnqueueOptions{Batch: batch, RunAt: s.Clock.Now().Add(time.Hour)})
		}
		return work(ctx, job)
	}, &jobs.WorkerOptions{MaxAttempts: 1}))

	id := f.openBatch(s, nil)
	in := &jobs.EnqueueOptions{Batch: id}
	_, err := s.Runner.EnqueueMany(ctx, []jobs.Args{task{}, task{Do: "warn"}, task{Do: "fail"}, task{Do: "discard"}}, in)
	require.NoError(t, err)
	require.Len(t, s.Tick(), 4)
	require.Equal(t, jobs.BatchInfo{Open: true, Total: 4, Succeeded: 2, Failed: 2}, f.progress(s, id))

	tx, err := f.handle().BeginTx(ctx, nil)
	require.NoError(t, err)
	_, err = s.Runner.EnqueueTx(ctx, tx, task{Do: "grow"}, in)
	require.NoError(t, errors.Join(err, tx.Commit()))
	cancelled := f.enqueue(s, other{}, in)
	deleted := f.enqueue(s, other{}, in)
	require.NoError(t, errors.Join(s.Runner.CloseBatch(ctx, id), s.Runner.CloseBatch(ctx, id)))
	require.Len(t, s.Tick(), 1)
	require.Len(t, s.Jobs(jobs.Filter{Batch: id}), 8)

	require.NoError(t, s.Runner.Cancel(ctx, cancelled))
	f.remove(s, deleted)
	require.Empty(t, s.Advance(30*time.Minute))
	require.Equal(t, jobs.BatchInfo{Total: 8, Unfinished: 1, Succeeded: 3, Failed: 2, Cancelled: 2}, f.progress(s, id))
	require.Len(t, s.Advance(30*time.Minute), 2)
	require.Equal(t, []jobs.BatchInfo{{Total: 8, Succeeded: 4, Failed: 2, Cancelled: 2}}, seen)

	_, err = s.Runner.Enqueue(ctx, task{}, in)
	require.ErrorIs(t, err, jobs.ErrBatchFinished)
}

func batchControl(t *testing.T, f *fixture) {
	s := f.sim(nil, nil)
	ctx := t.Context()
	outer := f.openBatch(s, &jobs.EnqueueOptions{Priority: -2})
	inner := f.openBatch(s, &jobs.EnqueueOptions{Batch: outer, Priority: -1})
	early := f.enqueue(s, task{}, &jobs.EnqueueOptions{Batch: inner})
	late := f.enqueue(s, task{}, &jobs.EnqueueOptions{Batch: inner, RunAt: start.Add(time.Hour)})

	require.NoError(t, errors.Join(s.Runner.CloseBatch(ctx, outer), s.Runner.CloseBatch(ctx, inner)))
	require.Equal(t, []int64{early}, idsOf(s.Tick()))
	f.retry(s, early, inner)
	require.NoError(t, s.Runner.Cancel(ctx, late))
	require.Equal(t, []int64{early, inner, outer}, idsOf(s.Tick()), "a retried member holds up its batch")

	f.retry(s, late)
	require.Equal(t, []int64{late}, idsOf(s.Tick()), "the callback runs once")
	f.retry(s, late, inner)
	require.Equal(t, []int64{late, inner}, idsOf(s.Tick()))

	empty := f.openBatch(s, nil)
	require.Empty(t, s.Tick())
	_, err := s.Runner.Enqueue(ctx, task{}, &jobs.EnqueueOptions{Batch: empty, After: jobs.After(empty)})
	require.ErrorContains(t, err, "own batch")
	require.NoError(t, s.Runner.CloseBatch(ctx, empty))
	require.Equal(t, []int64{empty}, idsOf(s.Tick()))

	require.ErrorIs(t, s.Runner.CloseBatch(ctx, early), jobs.ErrNotFound)
	_, err = s.Runner.Batch(ctx, early)
	require.ErrorIs(t, err, jobs.ErrNotFound)
	_, err = s.Runner.OpenBatch(ctx, task{}, &jobs.EnqueueOptions{OrderKey: "k"})
	require.ErrorContains(t, err, "OrderKey")
}
