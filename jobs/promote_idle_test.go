package jobs_test

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/jobs"
)

func TestIdleRunnerFindsUnannouncedWorkWithinAPoll(t *testing.T) {
	simulated(t, func(t *testing.T, b *testbed) {
		r, other := b.runner(func(cfg *jobs.Config) { cfg.Poll = time.Second }), b.runner(nil)
		addNote(t, r, func(context.Context, *jobs.Job[note]) error { return nil }, nil)
		defer b.run(r)()
		later := &jobs.EnqueueOptions{RunAt: time.Date(2200, 1, 1, 0, 0, 0, 0, time.UTC)}
		for change, limit := range map[string]time.Duration{
			`state=1`:                            time.Second,
			`state=2, attempt=1, owner='gone'`:   2 * time.Second,
			`held=2, limit_key='k', limit_max=1`: time.Second,
		} {
			id := b.put(other, "", later)
			time.Sleep(3300 * time.Millisecond)
			require.True(t, r.Idle())
			b.exec(`UPDATE nines_jobs SET run_us=0, `+change+` WHERE id=?`, id)
			time.Sleep(limit + 50*time.Millisecond)
			require.Equal(t, "succeeded", b.info(r, id).State, change)
		}
	})
}

// Beside an old snapshot, the test for idleness reads every job that has run since.
func TestWakeUpsDoNotRepeatTheTestForIdleness(t *testing.T) {
	simulatedOnAny(t, func(t *testing.T, b *testbed) {
		var tests atomic.Int64
		r := b.runner(func(cfg *jobs.Config) {
			cfg.Poll, cfg.DB = time.Second, &watched{b.db(), func(query string) {
				if strings.Contains(query, "TRUE NOT IN") {
					tests.Add(1)
				}
			}}
		})
		defer b.run(r)()
		for range 50 {
			b.put(r, "", &jobs.EnqueueOptions{RunAt: time.Date(2200, 1, 1, 0, 0, 0, 0, time.UTC)})
			time.Sleep(100 * time.Millisecond)
		}
		require.InDelta(t, 4, tests.Load(), 2)
	})
}

func TestIdleRunnerCountsJobsEveryTwoSeconds(t *testing.T) {
	simulated(t, func(t *testing.T, b *testbed) {
		r, other := b.runner(nil), b.runner(nil)
		defer b.run(r)()
		for n := range 4 {
			b.put(other, "", &jobs.EnqueueOptions{RunAt: time.Date(2200, 1, 1, 0, 0, 0, 0, time.UTC)})
			time.Sleep(2100 * time.Millisecond)
			require.EqualValues(t, n+1, r.Stats().Live[jobs.StatePending])
		}
	})
}
