package jobs_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/jobs"
)

const claimInterval = 100 * time.Millisecond

// A tickingNode has a ClaimInterval, and finds no job by polling.
type tickingNode struct {
	*jobs.Runner
	started atomic.Int64
}

// startTicking runs a node whose jobs take note.N milliseconds.
func (b *testbed) startTicking(w *fakeCluster, name string, workers int) *tickingNode {
	n := &tickingNode{Runner: b.runner(func(cfg *jobs.Config) {
		cfg.Cluster = w.join(name)
		cfg.Queues = map[string]int{"default": max(workers, 1)}
		cfg.NoWorkers = workers == 0
		cfg.ClaimInterval = claimInterval
		cfg.Poll = time.Hour
		cfg.DB = b.db()
	})}
	addNote(b.t, n.Runner, func(_ context.Context, job *jobs.Job[note]) error {
		n.started.Add(1)
		time.Sleep(time.Duration(job.Args.N) * time.Millisecond)
		return nil
	}, nil)
	b.run(n.Runner)
	time.Sleep(1200 * time.Millisecond)
	return n
}

// putInTx enqueues a job in a transaction that commits after a delay.
func (b *testbed) putInTx(r *jobs.Runner, job note, opts *jobs.EnqueueOptions, delay time.Duration) {
	tx := b.db().MustBegin()
	_, err := r.EnqueueTx(b.t.Context(), tx, job, opts)
	require.NoError(b.t, err)
	time.Sleep(delay)
	require.NoError(b.t, tx.Commit())
}

func TestClaimIntervalSharesOneClaim(t *testing.T) {
	t.Parallel()
	inBubble(func(t *testing.T, b *testbed) {
		w := &fakeCluster{}
		wakeups := countWakeups(w)
		n := b.startTicking(w, "a", 100)
		wakeups.Store(0)

		for range 9 {
			b.putInTx(n.Runner, note{}, nil, 11*time.Millisecond)
		}
		require.Zero(t, n.started.Load())
		time.Sleep(2 * time.Millisecond)
		require.EqualValues(t, 9, n.started.Load())

		time.Sleep(time.Second)
		b.putInTx(n.Runner, note{}, nil, 140*time.Millisecond)
		time.Sleep(claimInterval)
		require.EqualValues(t, 10, n.started.Load(), "a commit after the first tick")

		time.Sleep(time.Second)
		require.Zero(t, wakeups.Load(), "other nodes are left asleep")
	})(t, newTestbed(t, "postgres"))
}

func TestClaimIntervalPassesJobsToOtherNodes(t *testing.T) {
	t.Parallel()
	for workers, name := range []string{"no workers", "a busy worker"} {
		t.Run(name, func(t *testing.T) {
			simulatedOnAny(t, func(t *testing.T, b *testbed) {
				w := &fakeCluster{}
				first := b.startTicking(w, "a", workers)
				second := b.startTicking(w, "b", 100)
				for range 5 {
					_, err := first.Enqueue(t.Context(), note{N: 1000}, nil)
					require.NoError(t, err)
				}

				time.Sleep(time.Duration(1+workers)*claimInterval + 5*time.Millisecond)
				require.EqualValues(t, 5-workers, second.started.Load())
			})
		})
	}
}

func TestClaimIntervalSlowsNoBacklog(t *testing.T) {
	t.Parallel()
	simulatedOnAny(t, func(t *testing.T, b *testbed) {
		n := b.startTicking(&fakeCluster{}, "a", 2)
		for range 20 {
			b.put(n.Runner, "", nil)
		}
		time.Sleep(claimInterval * 3 / 2)
		require.EqualValues(t, 20, n.started.Load())
	})
}

func TestClaimIntervalIsValidated(t *testing.T) {
	for _, interval := range []time.Duration{-time.Second, 100, time.Minute} {
		_, err := jobs.New(jobs.Config{ClaimInterval: interval})
		require.ErrorContains(t, err, "Config.ClaimInterval")
	}
}
