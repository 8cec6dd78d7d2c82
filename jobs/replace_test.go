package jobs_test

import (
	"context"
	"errors"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/jobs"
	"github.com/nines-go/nines/jobs/internal/store"
)

func TestSupersededJobDoesNotRunAgain(t *testing.T) {
	forEach(t, func(t *testing.T, b *testbed) {
		ctx, r := t.Context(), b.runner(nil)
		var stop context.CancelFunc
		rescue := func(v store.Verdict) func(context.Context, int64) error {
			return func(_ context.Context, id int64) error {
				_, err := r.Store().Nodes().Rescue(ctx, []store.Attempt{{ID: id, Number: 1, Owner: r.ID()}}, v)
				return err
			}
		}
		endings := map[string]func(ctx context.Context, id int64) error{
			"failure":  func(context.Context, int64) error { return errors.New("refused") },
			"snooze":   func(context.Context, int64) error { return jobs.Snooze(time.Hour) },
			"panic":    func(context.Context, int64) error { panic("bug") },
			"shutdown": func(ctx context.Context, _ int64) error { stop(); return awaitCancel(ctx) },
			"crash":    rescue(store.Verdict{Crashes: 1}),
			"suspect":  rescue(store.Verdict{Crashes: store.SuspectCrashes, Delay: time.Hour}),
			"lost claim": func(_ context.Context, id int64) error {
				_, err := r.Store().Attempts().Release(ctx, r.ID(), []int64{id})
				return err
			},
		}
		var opts jobs.EnqueueOptions
		var ran []int
		addNote(t, r, func(ctx context.Context, job *jobs.Job[note]) error {
			if ran = append(ran, job.Args.N); len(ran) > 1 {
				return nil
			}
			_, err := r.Enqueue(ctx, note{N: 2}, &opts)
			require.NoError(t, err)
			require.Equal(t, jobs.StateRunning, b.info(r, job.ID).State)
			return endings[job.Args.Text](ctx, job.ID)
		}, &jobs.WorkerOptions{Backoff: time.Hour})
		for i, ending := range slices.Sorted(maps.Keys(endings)) {
			variants := []jobs.EnqueueOptions{
				{UniqueKey: "k ", Replace: true},
				{UniqueKey: "k", Debounce: time.Nanosecond, OrderKey: "o", Tenant: "t"},
				{UniqueKey: "k", Replace: true, LimitKey: "l"},
			}
			if !thorough { // each dialect has another variant of an ending
				n := i + slices.Index([]string{"sqlite", "postgres", "mysql"}, b.driver) + 1
				variants = variants[n%3:][:1]
			}
			for _, opts = range variants {
				ran = nil
				first, err := r.Enqueue(ctx, note{Text: ending, N: 1}, &opts)
				require.NoError(t, err)
				var stepCtx context.Context
				stepCtx, stop = context.WithCancel(ctx)
				_, _ = r.Step(stepCtx) // A shutdown makes it fail.
				stop()
				b.stepOnce(r)
				require.Equal(t, []int{1, 2}, ran, "%s, %+v", ending, opts)
				info := b.info(r, first)
				require.Equal(t, jobs.StateCancelled, info.State, "%s, %+v", ending, opts)
				require.Contains(t, info.Error, "replaced by a newer job", ending)
			}
		}
	})
}

func TestSupersedingCountsOnlyOnceCommitted(t *testing.T) {
	forEach(t, func(t *testing.T, b *testbed) {
		ctx, r := t.Context(), b.runner(nil)
		addNote(t, r, func(ctx context.Context, job *jobs.Job[note]) error {
			if job.Args.Text == "" {
				return nil
			}
			tx, err := b.db().BeginTx(ctx, nil)
			require.NoError(t, err)
			opts := &jobs.EnqueueOptions{UniqueKey: job.Args.Text, UniqueWhileWaiting: true, Replace: job.Args.Text != "no Replace"}
			_, err = r.EnqueueTx(ctx, tx, note{}, opts)
			require.NoError(t, err)
			if job.Args.Text == "rollback" {
				require.NoError(t, tx.Rollback())
			} else {
				require.NoError(t, tx.Commit())
			}
			return errors.New("refused")
		}, &jobs.WorkerOptions{Backoff: time.Hour})
		for text, want := range map[string]string{
			"commit": jobs.StateCancelled, "rollback": jobs.StateRetryable, "no Replace": jobs.StateRetryable,
		} {
			id, err := r.Enqueue(ctx, note{Text: text}, &jobs.EnqueueOptions{UniqueKey: text})
			require.NoError(t, err)
			b.stepOnce(r)
			require.Equal(t, want, b.info(r, id).State, text)
			require.Contains(t, b.info(r, id).Error, "refused")
		}
	})
}

func TestOthersSeeASupersededJobAsCancelled(t *testing.T) {
	forEach(t, func(t *testing.T, b *testbed) {
		var reported []int64
		ctx, r := t.Context(), b.runner(func(cfg *jobs.Config) {
			cfg.OnFailure = func(_ context.Context, job jobs.Info) error { reported = append(reported, job.ID); return nil }
		})
		enqueue := func(text string, opts jobs.EnqueueOptions) int64 {
			id, err := r.Enqueue(ctx, note{Text: text}, &opts)
			require.NoError(t, err)
			return id
		}
		var successor int64
		addNote(t, r, func(_ context.Context, job *jobs.Job[note]) error {
			if job.Args.Text != "old" {
				return nil
			}
			if successor == 0 {
				successor = enqueue("new", jobs.EnqueueOptions{UniqueKey: "k ", Debounce: time.Hour})
			}
			return errors.New("refused")
		}, &jobs.WorkerOptions{Backoff: time.Hour})
		batch, err := r.OpenBatch(ctx, note{}, nil)
		require.NoError(t, err)
		old := enqueue("old", jobs.EnqueueOptions{UniqueKey: "k ", Batch: batch})
		dependent := enqueue("", jobs.EnqueueOptions{After: jobs.After(old)})
		require.NoError(t, r.CloseBatch(ctx, batch))
		b.stepOnce(r)
		require.Equal(t, jobs.StateCancelled, b.info(r, old).State)
		require.Equal(t, []int64{dependent}, reported)
		require.Equal(t, jobs.StateSucceeded, b.info(r, batch).State)

		// Only Retry revives it, and not beside its successor. It is then an ordinary job again.
		require.ErrorIs(t, r.Retry(ctx, old), jobs.ErrDuplicate)
		require.NoError(t, r.Cancel(ctx, successor))
		n, err := r.RetryMany(ctx, jobs.Filter{IDs: []int64{old}})
		require.NoError(t, err)
		require.Zero(t, n)
		require.NoError(t, r.Retry(ctx, old))
		b.stepOnce(r)
		require.Equal(t, jobs.StateRetryable, b.info(r, old).State)
		require.Equal(t, old, enqueue("newer", jobs.EnqueueOptions{UniqueKey: "k ", Replace: true}))
	})
}

func TestChangeBehindACheckpointCausesAnotherRun(t *testing.T) {
	forEach(t, func(t *testing.T, b *testbed) {
		ctx, r := t.Context(), b.runner(nil)
		addNote(t, r, func(ctx context.Context, job *jobs.Job[note]) error {
			require.NoError(t, job.Save(ctx, 5))
			return jobs.Snooze(time.Hour)
		}, nil)
		opts := &jobs.EnqueueOptions{UniqueKey: "k", UniqueWhileWaiting: true}
		first, err := r.Enqueue(ctx, note{}, opts)
		require.NoError(t, err)
		b.stepOnce(r)
		second, err := r.Enqueue(ctx, note{}, opts)
		require.NoError(t, err)
		require.NotEqual(t, first, second)
		require.Equal(t, first, b.number(`SELECT id FROM nines_jobs WHERE position<>'' AND outcome='pending'`))
		id, err := r.Enqueue(ctx, note{}, opts)
		require.ErrorIs(t, err, jobs.ErrDuplicate)
		require.Equal(t, second, id)
	})
}
