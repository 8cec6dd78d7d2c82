package jobs_test

import (
	"context"
	"errors"
	"math/rand/v2"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/internal/timing"
	"github.com/nines-go/nines/jobs"
	"github.com/nines-go/nines/jobs/internal/store"
)

var newYear = time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)

func TestKeepByState(t *testing.T) {
	forEach(t, func(t *testing.T, b *testbed) {
		sim := newSim(t, b.db(), newYear, &jobs.Config{Keep: time.Hour, KeepByState: map[string]time.Duration{
			jobs.StateSucceeded: time.Minute, jobs.StateDiscarded: 24 * time.Hour,
		}})
		addNote(t, sim.Runner, func(_ context.Context, job *jobs.Job[note]) error {
			return []error{jobs.Discard(nil), jobs.Warn(nil), nil}[job.Args.N]
		}, nil)
		for range 2 { // the second time, each retention has a position
			for n := range 3 {
				sim.Do(note{N: n}, nil)
			}
			for i, wait := range []time.Duration{59 * time.Second, 2 * time.Second, time.Hour, 23 * time.Hour} {
				sim.Clock.Add(wait)
				sim.Tick()
				states := []string{}
				for _, job := range sim.Jobs(jobs.Filter{}) {
					states = append(states, job.State)
				}
				require.Equal(t, []string{"discarded", "warning", "succeeded"}[:3-i], states)
			}
		}
		for state, keep := range map[string]time.Duration{jobs.StatePending: time.Hour, jobs.StateFailed: 0} {
			_, err := jobs.New(jobs.Config{DB: b.db(), KeepByState: map[string]time.Duration{state: keep}})
			require.ErrorContains(t, err, "Config.KeepByState")
		}
	})
}

func TestMaxDebounceLetsABusyKeyRun(t *testing.T) {
	forEach(t, func(t *testing.T, b *testbed) {
		sim := newSim(t, b.db(), newYear, nil)
		addNote(t, sim.Runner, succeed, nil)
		opts := &jobs.EnqueueOptions{UniqueKey: "k", Debounce: 5 * time.Second, MaxDebounce: 10 * time.Second}
		var starts []time.Duration
		for range 7 {
			b.put(sim.Runner, "", opts)
			for _, job := range sim.Advance(4 * time.Second) {
				starts = append(starts, job.Started.Sub(newYear))
			}
		}
		require.Equal(t, []time.Duration{10 * time.Second, 22 * time.Second}, starts)
		sim.Clock.Add(time.Minute)
		late := b.put(sim.Runner, "", opts)
		require.Equal(t, []int64{late}, b.stepOnce(sim.Runner), "an overdue job is not postponed")
		for _, debounce := range []time.Duration{0, time.Minute} {
			opts.Debounce = debounce
			_, err := sim.Runner.Enqueue(t.Context(), note{}, opts)
			require.ErrorContains(t, err, "MaxDebounce")
		}
	})
}

func TestEnqueueAllWithUniqueKeys(t *testing.T) {
	forEach(t, func(t *testing.T, b *testbed) {
		r, ctx := b.runner(nil), t.Context()
		for _, key := range []string{"own", "tx"} {
			batch, err := r.OpenBatch(ctx, note{}, nil)
			require.NoError(t, err)
			old := b.put(r, "", &jobs.EnqueueOptions{UniqueKey: key})
			var all []jobs.EnqueueRequest
			for _, o := range []jobs.EnqueueOptions{
				{Batch: batch}, {UniqueKey: key, Batch: batch}, {UniqueKey: key + "2", Batch: batch}, {UniqueKey: key + "2", Batch: batch},
				{UniqueKey: key, Replace: true}, {UniqueKey: key, UniquePeriod: time.Hour}, {},
			} {
				all = append(all, jobs.EnqueueRequest{Args: note{N: len(all)}, Options: o})
			}
			var ids []int64
			if key == "own" {
				ids, err = r.EnqueueAll(ctx, all)
			} else {
				tx := b.db().MustBeginTx(ctx, nil)
				ids, err = r.EnqueueAllTx(ctx, tx, all)
				require.NoError(t, tx.Commit())
			}
			require.NoError(t, err)
			require.Equal(t, []int64{old, ids[2], old}, []int64{ids[1], ids[3], ids[4]})
			require.IsIncreasing(t, []int64{old, ids[0], ids[2], ids[5], ids[6]})
			for i, req := range all {
				require.Equal(t, i == 1 || i == 3, req.Duplicate, i)
			}
			require.Contains(t, b.info(r, old).Args, `"N":4`)
			info, err := r.Batch(ctx, batch)
			require.NoError(t, err)
			require.EqualValues(t, 2, info.Total)
		}
	})
}

func TestPruneReadsTheJobsThatItKeepsInPages(t *testing.T) {
	inBulk(t, func(t *testing.T, b *testbed) {
		r := b.runner(nil)
		b.putMany(r, 5100, "", nil)
		b.exec(`UPDATE nines_jobs SET state=3, outcome=CASE WHEN id=? THEN 'cancelled' ELSE 'failed' END, done_us=id`, b.put(r, "", nil))
		cancelled := &store.Retentions(time.Hour, map[string]time.Duration{jobs.StateCancelled: time.Minute})[1]
		for _, left := range []int64{5101, 5100} {
			more, err := r.Store().Control().Prune(t.Context(), cancelled)
			require.NoError(t, err)
			require.Equal(t, left, b.number(`SELECT count(*) FROM nines_jobs`))
			require.Equal(t, left == 5101, more)
		}
	})
}

func withKeys(keys ...int) (all []jobs.EnqueueRequest) {
	for _, key := range keys {
		all = append(all, jobs.EnqueueRequest{Args: note{N: key}, Options: jobs.EnqueueOptions{UniqueKey: strconv.Itoa(key)}})
	}
	return all
}

func TestEnqueueAllWithTheSameKeysInAnyOrder(t *testing.T) {
	withRowLocks(t, false, func(t *testing.T, b *testbed) {
		r, ctx, errs := b.runner(nil), timing.Context(t), make(chan error, 4)
		for range cap(errs) {
			go func() { _, err := r.EnqueueAll(ctx, withKeys(rand.Perm(100)...)); errs <- err }()
		}
		for range cap(errs) {
			require.NoError(t, <-errs)
		}
		require.EqualValues(t, 100, b.number(`SELECT count(*) FROM nines_jobs`))
	})
}

func TestDuplicateInEnqueueAllBlocksNoOtherEnqueue(t *testing.T) {
	withRowLocks(t, true, func(t *testing.T, b *testbed) {
		r, ctx, all := b.runner(nil), timing.Context(t), withKeys(1, 2)
		ids, err := r.EnqueueAll(ctx, all)
		require.NoError(t, err)
		all[1].Options.Replace = true // which waits for the lock
		lock, done := b.lockJob(ids[1]), make(chan error, 1)
		go func() { _, err := r.EnqueueAll(ctx, all); done <- err }()
		timing.Eventually(t, func() bool { return b.waiting() == 1 })
		_, err = r.Enqueue(ctx, note{}, nil)
		require.NoError(t, errors.Join(err, lock.Rollback(), <-done))
	})
}
