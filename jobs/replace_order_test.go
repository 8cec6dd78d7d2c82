package jobs_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/jobs"
)

func TestSuccessorWaitsForTheSupersededAttempt(t *testing.T) {
	type options = jobs.EnqueueOptions
	replace := options{Replace: true}
	limited := options{Replace: true, LimitKey: "l", LimitMax: 5}
	debounce := options{Debounce: time.Nanosecond, Tenant: "t"}

	forEach(t, func(t *testing.T, b *testbed) {
		ctx := t.Context()
		r := b.runner(nil)
		other := b.runner(nil)

		var ran []int
		var whileFirstRuns func()
		work := func(_ context.Context, job *jobs.Job[note]) error {
			if job.Args.N == 1 {
				whileFirstRuns()
			}
			ran = append(ran, job.Args.N)
			return nil
		}
		addNote(t, r, work, nil)
		addNote(t, other, work, nil)

		for _, c := range []struct {
			name          string
			first, second options
			inTx, cancel  bool
			wantOrderKey  string
		}{
			{name: "Replace", first: replace, second: replace},
			{name: "Debounce", first: debounce, second: debounce},
			{name: "wide limit", first: limited, second: limited},
			{name: "transaction", first: replace, second: replace, inTx: true},
			{name: "cancelled successor", first: replace, second: replace, cancel: true},
			{name: "first has no order key, as from 0.1.7", second: replace},
			{name: "order key added", first: replace, second: options{Replace: true, OrderKey: "b"}, wantOrderKey: "b"},
			{name: "order key removed", first: options{OrderKey: "a"}, second: replace, wantOrderKey: "a"},
			{name: "same order key", first: options{OrderKey: "a"}, second: options{Replace: true, OrderKey: "a"}, wantOrderKey: "a"},
		} {
			c.first.UniqueKey = c.name
			c.second.UniqueKey = c.name
			enqueue := func() int64 {
				tx, err := b.db().BeginTx(ctx, nil)
				require.NoError(t, err)
				defer tx.Rollback()

				var id int64
				if c.inTx {
					id, err = other.EnqueueTx(ctx, tx, note{N: 2}, &c.second)
					require.NoError(t, tx.Commit())
				} else {
					require.NoError(t, tx.Rollback())
					id, err = other.Enqueue(ctx, note{N: 2}, &c.second)
				}
				require.NoError(t, err)
				return id
			}

			ran = nil
			var second int64
			whileFirstRuns = func() {
				if c.cancel {
					require.NoError(t, other.Cancel(ctx, enqueue()))
				}
				second = enqueue()
				b.stepOnce(other)
			}

			_, err := r.Enqueue(ctx, note{N: 1}, &c.first)
			require.NoError(t, err)
			b.stepOnce(r)
			b.stepOnce(other)
			require.Equal(t, []int{1, 2}, ran, c.name)
			require.Equal(t, c.wantOrderKey, b.info(r, second).OrderKey, c.name)
		}
	})
}

func TestRunningJobIsNotSupersededUnderAnotherOrderKey(t *testing.T) {
	forEach(t, func(t *testing.T, b *testbed) {
		ctx := t.Context()
		r := b.runner(nil)
		moved := &jobs.EnqueueOptions{UniqueKey: "k", Replace: true, OrderKey: "b"}

		var refusals []error
		var keyAfterwards string
		addNote(t, r, func(_ context.Context, job *jobs.Job[note]) error {
			if job.Args.N != 1 {
				return nil
			}

			_, err := r.Enqueue(ctx, note{}, moved)
			tx, txErr := b.db().BeginTx(ctx, nil)
			require.NoError(t, txErr)
			_, txErr = r.EnqueueTx(ctx, tx, note{}, moved)
			require.NoError(t, tx.Commit())

			refusals = []error{err, txErr}
			keyAfterwards = b.info(r, job.ID).UniqueKey
			return nil
		}, nil)

		_, err := r.Enqueue(ctx, note{N: 1}, &jobs.EnqueueOptions{UniqueKey: "k", Replace: true, OrderKey: "a"})
		require.NoError(t, err)
		b.stepOnce(r)
		require.Len(t, refusals, 2)
		for _, err := range refusals {
			require.ErrorContains(t, err, `runs with the OrderKey "a"`)
			require.NotErrorIs(t, err, jobs.ErrUnknownOutcome)
		}
		require.Equal(t, "k", keyAfterwards)

		id, err := r.Enqueue(ctx, note{}, moved)
		require.NoError(t, err)
		require.Equal(t, "b", b.info(r, id).OrderKey)
	})
}

func TestReplacedJobsOfOtherKeysDoNotWait(t *testing.T) {
	forEach(t, func(t *testing.T, b *testbed) {
		ctx := t.Context()
		r := b.runner(nil)
		addNote(t, r, func(context.Context, *jobs.Job[note]) error { return nil }, nil)
		_, err := r.Enqueue(ctx, note{}, &jobs.EnqueueOptions{UniqueKey: "k", Debounce: time.Hour})
		require.NoError(t, err)

		for _, opts := range []jobs.EnqueueOptions{{UniqueKey: "other", Replace: true}, {OrderKey: "k"}, {LimitKey: "k"}} {
			id, err := r.Enqueue(ctx, note{}, &opts)
			require.NoError(t, err)
			b.stepOnce(r)
			require.Equal(t, jobs.StateSucceeded, b.info(r, id).State, "%+v", opts)
		}
	})
}
