package jobs_test

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/internal/cpulag"
	"github.com/nines-go/nines/jobs"
)

// busyProcess imitates one processor, on which each goroutine that computes adds 20 ms to a turn.
// Its jobs are of one kind. Their text is "compute", which never ends, or the duration of a wait.
type busyProcess struct {
	*jobs.Runner
	computing      atomic.Int64 // handlers and jobs
	begun, waiting atomic.Int64
}

func startBusyProcess(t *testing.T, b *testbed) *busyProcess {
	p := &busyProcess{Runner: b.runner(nil)}
	p.SetTurns(func() cpulag.Turn {
		time.Sleep(time.Millisecond)
		n := int(p.computing.Load())
		return cpulag.Turn{Took: time.Duration(n) * 20 * time.Millisecond, Queue: cpulag.Queue{Waiting: n, Procs: 1}}
	})
	addNote(t, p.Runner, p.work, nil)
	b.run(p.Runner)
	return p
}

func (p *busyProcess) work(ctx context.Context, job *jobs.Job[note]) error {
	count := &p.computing
	var done <-chan time.Time
	if wait, err := time.ParseDuration(job.Args.Text); err == nil {
		count = &p.waiting
		done = time.After(wait)
	}

	p.begun.Add(1)
	count.Add(1)
	defer count.Add(-1)
	select {
	case <-done:
	case <-ctx.Done():
	}
	return ctx.Err()
}

// enqueue adds n jobs, and gives them ten seconds to start.
func (p *busyProcess) enqueue(t *testing.T, n int, text string, opts *jobs.EnqueueOptions) {
	_, err := p.EnqueueMany(t.Context(), slices.Repeat([]jobs.Args{note{Text: text}}, n), opts)
	require.NoError(t, err)
	time.Sleep(10 * time.Second)
	synctest.Wait()
}

func TestWaitingJobsAreNotBlamedForALaterPeak(t *testing.T) {
	simulatedOnAny(t, func(t *testing.T, b *testbed) {
		p := startBusyProcess(t, b)
		p.enqueue(t, 5, "1h", nil)

		p.computing.Add(10) // Handlers become busy.
		p.enqueue(t, 95, "1h", nil)
		require.EqualValues(t, 100, p.waiting.Load())
	})
}

func TestWaitingJobsStartTogetherAfterAPeakOfHandlers(t *testing.T) {
	simulatedOnAny(t, func(t *testing.T, b *testbed) {
		p := startBusyProcess(t, b)
		p.enqueue(t, 5, "15s", nil)
		p.computing.Add(30)
		time.Sleep(2 * time.Second)
		p.computing.Add(-30)
		time.Sleep(10 * time.Second)

		_, err := p.EnqueueMany(t.Context(), slices.Repeat([]jobs.Args{note{Text: "1h"}}, 100), nil)
		require.NoError(t, err)
		time.Sleep(2 * time.Second)
		require.EqualValues(t, 100, p.waiting.Load())
	})
}

func TestUrgentJobPassesHeldJobs(t *testing.T) {
	simulatedOnAny(t, func(t *testing.T, b *testbed) {
		p := startBusyProcess(t, b)
		p.enqueue(t, 30, "compute", nil)

		p.enqueue(t, 1, "1h", &jobs.EnqueueOptions{Priority: -1})
		time.Sleep(30 * time.Second)
		require.EqualValues(t, 1, p.waiting.Load(), "70 of the queue's workers are free")
	})
}

func TestShutdownStartsNoJobAfterItsDeadline(t *testing.T) {
	simulatedOnAny(t, func(t *testing.T, b *testbed) {
		p := startBusyProcess(t, b)
		p.enqueue(t, 100, "compute", nil)
		begun := p.begun.Load()

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		require.NoError(t, p.Shutdown(ctx))
		require.Equal(t, begun, p.begun.Load())
	})
}
