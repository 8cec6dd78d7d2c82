package jobs_test

import (
	"context"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/jobs"
)

// TestStaleInAnOldSnapshot: a job is given away after its worker's transaction has read something. To MariaDB's plain reads in there it is still the
// worker's.
func TestStaleInAnOldSnapshot(t *testing.T) {
	forEach(t, func(t *testing.T, b *bench) {
		if b.driver == "sqlite" {
			t.Skip("SQLite allows no write beside an open transaction")
		}
		r := b.runner(nil)
		var saved, completed error
		addNote(t, r, func(ctx context.Context, job *jobs.Job[note]) error {
			tx, err := b.db().BeginTxx(ctx, nil)
			require.NoError(t, err)
			defer tx.Rollback()
			require.NoError(t, tx.Get(new(int), `SELECT count(*) FROM nines_job_schedules`))
			b.exec(`UPDATE nines_jobs SET owner='another', attempt=attempt+1`)
			saved, completed = job.SaveTx(ctx, tx, 1), job.CompleteTx(ctx, tx)
			return completed
		}, nil)
		_, err := r.Enqueue(t.Context(), note{}, nil)
		require.NoError(t, err)
		_, err = r.Step(t.Context())
		require.NoError(t, err)
		require.ErrorIs(t, completed, jobs.ErrStale)
		require.ErrorIs(t, saved, jobs.ErrStale)
	})
}

// TestStaleOnTheSameNode: a job was taken from a node, which has claimed it again. Only its number tells the old attempt from the new one.
func TestStaleOnTheSameNode(t *testing.T) {
	forEach(t, func(t *testing.T, b *bench) {
		r := b.runner(nil)
		var result, progress error
		addNote(t, r, func(ctx context.Context, job *jobs.Job[note]) error {
			b.exec(`UPDATE nines_jobs SET attempt=attempt+1 WHERE id=?`, job.ID)
			progress = job.Progress(ctx, 50, "")
			return result
		}, nil)
		for _, result = range []error{nil, errors.New("failed")} {
			id, err := r.Enqueue(t.Context(), note{}, nil)
			require.NoError(t, err)
			_, err = r.Step(t.Context())
			require.NoError(t, err)
			require.ErrorIs(t, progress, jobs.ErrStale)
			require.Equal(t, "running", b.info(r, id).State, "after the result %v", result)
		}
	})
}
