package jobs_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/jobs"
)

type retired struct{}

func (retired) Kind() string { return "retired" }

func TestNodeSparesTheJobsThatAnotherKeeps(t *testing.T) {
	const day = 24 * time.Hour
	keepsFailed := &jobs.Config{KeepByState: map[string]time.Duration{jobs.StateFailed: 90 * day}}

	forEach(t, func(t *testing.T, b *testbed) {
		ctx := t.Context()

		// step runs a new node once, at some time after the jobs have ended.
		step := func(after time.Duration, cfg *jobs.Config, hasWorker bool) {
			r := newSim(t, b.db(), newYear.Add(after), cfg).Runner
			if hasWorker {
				addNote(t, r, succeed, nil)
			}
			b.stepOnce(r)
		}
		remaining := func() (all []string) {
			require.NoError(t, b.db().Select(&all, `SELECT kind FROM nines_jobs WHERE outcome='failed' ORDER BY kind`))
			return all
		}
		finish := func() {
			r := newSim(t, b.db(), newYear, nil).Runner
			addNote(t, r, func(_ context.Context, job *jobs.Job[note]) error {
				if job.Args.N == 0 {
					return nil
				}
				return context.DeadlineExceeded
			}, nil)
			require.NoError(t, jobs.AddWorker(r, func(context.Context, *jobs.Job[retired]) error { return context.DeadlineExceeded }, nil))

			_, err := r.EnqueueMany(ctx, []jobs.Args{note{}, note{N: 1}, retired{}}, &jobs.EnqueueOptions{MaxAttempts: 1})
			require.NoError(t, err)
			b.stepOnce(r)
			require.Equal(t, []string{"note", "retired"}, remaining())
		}

		finish()
		step(7*day-time.Hour, keepsFailed, false)
		step(7*day+time.Hour, nil, true)
		require.Equal(t, []string{"note", "retired"}, remaining(), "a node without workers keeps all kinds")
		require.EqualValues(t, 2, b.number(`SELECT count(*) FROM nines_jobs`), "the job that has succeeded is deleted")

		step(9*day, keepsFailed, true)
		step(10*day, nil, false)
		require.Equal(t, []string{"note"}, remaining(), "no node has the other kind")

		step(10*day, keepsFailed, true)
		step(11*day, nil, true)
		require.Equal(t, []string{"note"}, remaining(), "the rule was renewed")

		step(12*day, nil, true)
		require.Empty(t, remaining(), "the rule has expired")
		require.Zero(t, b.number(`SELECT count(*) FROM nines_job_sweeps WHERE name LIKE 'keep %'`))

		finish()
		step(29*day, &jobs.Config{Keep: 30 * day}, false)
		step(29*day, nil, true)
		require.EqualValues(t, 3, b.number(`SELECT count(*) FROM nines_jobs`), "Keep covers every state")
		step(29*day+25*time.Hour-time.Minute, nil, true)
		require.Empty(t, remaining(), "the longer time is over")
	})
}
