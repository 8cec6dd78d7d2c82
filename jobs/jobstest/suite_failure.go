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

func onFailure(t *testing.T, f *fixture) {
	var reported []string
	broken := false
	ctx := t.Context()
	hooked := f.newSim(start, &jobs.Config{OnFailure: func(_ context.Context, job jobs.Info) error {
		if broken {
			broken = false
			panic("broken hook")
		}
		reported = append(reported, fmt.Sprint(job.ID, " ", job.State))
		return nil
	}})
	hooked.Tick()

	s := f.sim(nil, &jobs.WorkerOptions{MaxAttempts: 2}) // it has the worker, but no hook
	failed := f.enqueue(s, task{Do: "fail"}, nil)
	discarded := f.enqueue(s, task{Do: "discard"}, nil)
	child := f.enqueue(s, task{}, &jobs.EnqueueOptions{After: jobs.After(failed, discarded)})
	grandchild := f.enqueue(s, task{}, &jobs.EnqueueOptions{After: jobs.After(child)})
	f.enqueue(s, task{Do: "warn"}, nil)
	require.NoError(t, s.Runner.Cancel(ctx, f.enqueue(s, task{}, nil)))

	crashed := f.enqueue(s, other{}, &jobs.EnqueueOptions{MaxAttempts: 1})
	_, err := f.handle().ExecContext(ctx, fmt.Sprintf( // imitates a claim by a process that has died
		`UPDATE nines_jobs SET state=2, attempt=1, owner='gone' WHERE id=%d`, crashed))
	require.NoError(t, err)
	s.Advance(time.Minute)

	broken = true
	hooked.Tick()
	require.Len(t, reported, 4)
	hooked.Advance(time.Hour)
	require.ElementsMatch(t, []string{
		fmt.Sprint(failed, " failed"), fmt.Sprint(discarded, " discarded"), fmt.Sprint(crashed, " failed"),
		fmt.Sprint(child, " cancelled"), fmt.Sprint(grandchild, " cancelled"),
	}, reported)
}

func verdicts(t *testing.T, f *fixture) {
	var seen []string
	s := f.newSim(start, &jobs.Config{WorkerMiddleware: []jobs.WorkerMiddleware{
		func(ctx context.Context, _ jobs.AttemptInfo, next func(context.Context) error) error {
			err := next(ctx)
			delay, snoozed := jobs.IsSnooze(err)
			seen = append(seen, fmt.Sprint(delay, snoozed, jobs.IsDiscard(err), jobs.IsWarn(err)))
			return err
		},
	}})

	require.NoError(t, jobs.AddWorker(s.Runner, func(ctx context.Context, job *jobs.Job[task]) error {
		if job.Args.Do == "snooze" {
			return errors.Join(jobs.Snooze(time.Hour))
		}
		return work(ctx, job)
	}, nil))

	for _, do := range []string{"", "snooze", "discard", "warn", "fail"} {
		s.Do(task{Do: do}, nil)
	}
	require.Equal(t, []string{
		"0s false false false", "1h0m0s true false false", "0s false true false", "0s false false true", "0s false false false",
	}, seen)
}
