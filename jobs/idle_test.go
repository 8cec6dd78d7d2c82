package jobs_test

import (
	"context"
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
