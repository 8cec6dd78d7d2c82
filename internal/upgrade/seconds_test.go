package upgrade_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jmoiron/sqlx"
	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/jobs"
)

// follower is a jobs.Leader whose process never leads.
type follower struct{}

func (follower) LeadFenced(ctx context.Context, _ func(context.Context, uint64) error) error {
	<-ctx.Done()
	return ctx.Err()
}

// A release is the leader. It inserts the slots that it can read, and the working tree the others.
func TestSchedulesWithSecondsUnderAReleasedLeader(t *testing.T) {
	onDatabases(t, releases(t), forProtocols, func(s scenario) {
		t, ctx := s.t, s.t.Context()
		old := s.start(s.old, "jobs/serve")
		old.awaitLine("started")
		db, err := sqlx.Open(s.flags[1], s.flags[3])
		require.NoError(t, err)
		defer db.Close()
		r, err := jobs.New(jobs.Config{DB: db, Leader: follower{}, Poll: 20 * time.Millisecond})
		require.NoError(t, err)
		var ticks atomic.Int64
		require.NoError(t, r.Every("ticker", time.Second, func(context.Context) error { ticks.Add(1); return nil }))
		specs := map[string]string{"readable": "* * * * * *", "unreadable": "1-59 * * * * *"}
		// By default, a late leader would skip a slot and log the schedule's name.
		opts := &jobs.ScheduleOptions{TimeZone: "UTC", CatchUp: jobs.All(1000), Overlap: jobs.OverlapAllow}
		for name, expr := range specs {
			require.NoError(t, r.SetSchedule(ctx, name, jobs.Cron(expr), command{}, opts))
		}
		done := make(chan error)
		go func() { done <- r.Run(ctx) }()

		for name := range specs {
			old.await("a job of "+name, func() bool {
				for job, err := range r.List(ctx, jobs.Filter{Schedule: name}) {
					if err == nil && job.State == "succeeded" {
						return true
					}
				}
				return false
			})
		}
		old.await("the ticker", func() bool { return ticks.Load() > 0 })
		require.NotContains(t, old.stderr.String(), "schedule=readable")
		require.NoError(t, r.Shutdown(ctx))
		require.NoError(t, <-done)
		old.wait()
	})
}
