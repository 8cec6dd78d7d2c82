package jobs_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/jobs"
)

// countingRunner returns a Runner on MySQL, and a function that counts its statements during fn.
func (b *testbed) countingRunner() (*jobs.Runner, func(fn func()) int) {
	db := open(b.t, b.driver, b.dsn)
	db.SetMaxOpenConns(1)
	r := b.runner(func(cfg *jobs.Config) { cfg.DB, cfg.NoWorkers = db, true })
	require.NoError(b.t, r.Migrate(b.t.Context()))
	total := func() (n int) {
		require.NoError(b.t, db.QueryRow(`SHOW SESSION STATUS LIKE 'Questions'`).Scan(new(string), &n))
		return n
	}
	return r, func(fn func()) int {
		before := total()
		fn()
		return total() - before - 1
	}
}

func TestSchedulesThatAreDueTogetherShareStatements(t *testing.T) {
	withRowLocks(t, true, func(t *testing.T, b *testbed) {
		const each, interval = 20, 1000 * time.Hour
		r, statements := b.countingRunner()
		rules := []jobs.Overlap{jobs.OverlapAllow, jobs.OverlapSkip, jobs.OverlapQueue, jobs.OverlapReplace}
		for i := range each * len(rules) {
			opts := &jobs.ScheduleOptions{Overlap: rules[i%len(rules)]}
			require.NoError(t, r.Schedule(fmt.Sprint("it's?{now}", i), jobs.Every(interval), note{N: i}, opts))
		}
		require.NoError(t, r.Register(t.Context()))
		for range 2 {
			b.exec(`UPDATE nines_jobs SET due_us=1`)
			b.exec(`UPDATE nines_job_schedules SET next_us=next_us-?`, interval.Microseconds())
			require.LessOrEqual(t, statements(func() {
				_, err := r.Tick(t.Context())
				require.NoError(t, err)
			}), 20)
		}
		for outcome, want := range map[string]int{"pending": 6 * each, "skipped": each, "cancelled": each} {
			require.EqualValues(t, want, b.number(`SELECT count(*) FROM nines_jobs j
				JOIN nines_job_schedules s ON s.name=j.schedule AND s.args=j.args WHERE outcome=?`, outcome), outcome)
		}
	})
}
