package jobs_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/jobs"
)

// A node whose heartbeats fail cancels its jobs before other nodes may rescue them.
func TestExpiredLeaseCancelsJobs(t *testing.T) {
	simulated(t, func(t *testing.T, b *testbed) {
		const lease = 2 * time.Second
		r := b.runner(func(cfg *jobs.Config) { cfg.Poll, cfg.NoScheduler = time.Second, true })
		r.SetLease(lease)
		ended := make(chan error, 9)
		addNote(t, r, func(ctx context.Context, job *jobs.Job[note]) error {
			err := awaitCancel(ctx)
			ended <- err
			return err
		}, nil)
		id := b.put(r, "", nil)
		b.run(r)
		b.awaitState(r, id, "running")
		b.awaitBeats(r, 1)
		b.db().MustExec(`ALTER TABLE nines_job_nodes RENAME COLUMN seen_us TO last_us`) // heartbeats fail
		defer b.db().MustExec(`ALTER TABLE nines_job_nodes RENAME COLUMN last_us TO seen_us`)
		last := time.Now()
		select {
		case err := <-ended:
			require.ErrorIs(t, err, jobs.ErrStale)
			require.InDelta(t, lease*7/8, time.Since(last), float64(25*time.Millisecond))
		case <-time.After(lease):
			t.Fatal("its context does not end")
		}
	})
}

// A process with the cluster ID of an earlier one rescues that one's jobs without waiting for its
// lease, which outlasts the test.
func TestRestartRescuesAtOnce(t *testing.T) {
	forEach(t, func(t *testing.T, b *testbed) {
		r := b.runner(func(cfg *jobs.Config) { cfg.Cluster = (&fakeCluster{}).join("a") })
		attempt := make(chan int, 1)
		addNote(t, r, func(ctx context.Context, job *jobs.Job[note]) error { attempt <- job.Attempt; return nil }, nil)
		id, err := r.Enqueue(t.Context(), note{}, nil)
		require.NoError(t, err)
		b.exec(`INSERT INTO nines_job_nodes (id, node, host, beat, seen_us, scheduling, working) VALUES ('old','a','',7,0,0,1)`)
		b.exec(`UPDATE nines_jobs SET state=2, attempt=1, owner='old', node='a' WHERE id=?`, id)
		b.run(r)
		b.awaitState(r, id, "succeeded")
		require.Equal(t, 2, <-attempt)
	})
}
