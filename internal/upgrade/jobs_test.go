package upgrade_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jmoiron/sqlx"
	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/jobs"
)

// command is a job for the fixture's worker.
type command struct {
	Enqueue string
	Retry   int64
}

func (command) Kind() string { return "command" }

// The first release, which knows no rules, is the only worker. The working tree migrates beside it
// and sets the rules.
func TestReleasedWorkerObeysJobRules(t *testing.T) {
	onEachDatabase(t, releases(t)[:1], func(s scenario) {
		t, ctx, driver := s.t, s.t.Context(), s.flags[1]
		old := s.start(s.old, "jobs/serve")
		old.awaitLine("started")
		db, err := sqlx.Open(driver, s.flags[3])
		require.NoError(t, err)
		defer db.Close()
		r, err := jobs.New(jobs.Config{DB: db, NoWorkers: true})
		require.NoError(t, err)
		enqueue := func(c command, opts jobs.EnqueueOptions) int64 {
			id, err := r.Enqueue(ctx, c, &opts)
			require.NoError(t, err)
			return id
		}
		states := func(f jobs.Filter) (all []string) {
			_, err := r.Step(ctx)
			require.NoError(t, err)
			for job, err := range r.List(ctx, f) {
				require.NoError(t, err)
				all = append(all, job.State)
			}
			return slices.Compact(all)
		}
		await := func(f jobs.Filter) {
			old.await(fmt.Sprint(f), func() bool { return slices.Equal(states(f), []string{"succeeded"}) })
		}
		// order has the release run c, and then try all queues.
		order := func(c command) {
			for _, c := range []command{c, {}, {}} {
				await(jobs.Filter{IDs: []int64{enqueue(c, jobs.EnqueueOptions{Queue: "sync"})}})
			}
		}
		pending := []string{"pending"}

		head := enqueue(command{}, jobs.EnqueueOptions{OrderKey: "k", RunAt: time.Now().Add(time.Hour)})
		for _, opts := range []jobs.EnqueueOptions{{OrderKey: "k"}, {After: jobs.After(head)}} {
			id := enqueue(command{}, opts)
			order(command{Retry: id})
			if driver != "mysql" { // there, a finished job that the release retries runs at once
				require.NoError(t, r.Cancel(ctx, id))
				order(command{Retry: id})
			}
		}
		require.Equal(t, pending, states(jobs.Filter{Queue: "default"}))
		order(command{Retry: head})
		await(jobs.Filter{})

		limit := jobs.RateLimit{Max: 1, Interval: time.Hour}
		if driver == "mysql" {
			require.ErrorIs(t, r.PauseQueue(ctx, "paused", true), jobs.ErrOldWorkers)
			require.ErrorIs(t, r.SetRateLimit(ctx, "limited", limit), jobs.ErrOldWorkers)
			old.wait()
		}
		require.NoError(t, r.PauseQueue(ctx, "paused", true))
		require.NoError(t, r.SetRateLimit(ctx, "limited", limit))
		enqueue(command{}, jobs.EnqueueOptions{Queue: "paused"})
		enqueue(command{}, jobs.EnqueueOptions{Queue: "limited"})
		if driver == "mysql" {
			old = s.start(s.old, "jobs/serve")
			old.await("its refusal", func() bool { return strings.Contains(old.stderr.String(), "foreign key") })
		} else {
			order(command{Enqueue: "paused"})
			order(command{Enqueue: "limited"})
		}
		require.Equal(t, pending, states(jobs.Filter{Queue: "paused"}))
		require.Equal(t, pending, states(jobs.Filter{Queue: "limited"}))
		require.NoError(t, r.PauseQueue(ctx, "paused", false))
		require.NoError(t, r.SetRateLimit(ctx, "limited", jobs.RateLimit{}))
		await(jobs.Filter{})
		old.wait()
	})
}

// A release that knows none of them is the only worker beside tenants, a batch, a debounced job and
// a pause of all queues. The working tree has a worker only at the end.
func TestReleasedWorkerObeysBatchesAndTenants(t *testing.T) {
	onEachDatabase(t, releases(t)[:2], func(s scenario) {
		t, ctx, driver := s.t, s.t.Context(), s.flags[1]
		old := s.start(s.old, "jobs/serve")
		old.awaitLine("started")
		db, err := sqlx.Open(driver, s.flags[3])
		require.NoError(t, err)
		defer db.Close()
		r, err := jobs.New(jobs.Config{DB: db})
		require.NoError(t, err)
		must := func(id int64, err error) int64 { require.NoError(t, err); return id }
		enqueue := func(opts jobs.EnqueueOptions) int64 { return must(r.Enqueue(ctx, command{}, &opts)) }
		state := func(id int64) string {
			_, err := r.Step(ctx)
			require.NoError(t, err)
			job, err := r.Get(ctx, id)
			require.NoError(t, err)
			return job.State
		}
		await := func(id int64) { old.await(fmt.Sprint("job ", id), func() bool { return state(id) == "succeeded" }) }

		batch := must(r.OpenBatch(ctx, command{}, nil))
		member := enqueue(jobs.EnqueueOptions{Batch: batch})
		late := enqueue(jobs.EnqueueOptions{Batch: batch, RunAt: time.Now().Add(time.Hour)})
		require.NoError(t, r.CloseBatch(ctx, batch))
		tenant := enqueue(jobs.EnqueueOptions{Tenant: "a"})
		debounced := enqueue(jobs.EnqueueOptions{UniqueKey: "k", Debounce: time.Hour})
		await(member)
		for _, c := range []command{{Retry: batch}, {Retry: tenant}, {}} {
			await(must(r.Enqueue(ctx, c, &jobs.EnqueueOptions{Queue: "sync"})))
		}
		for _, id := range []int64{batch, tenant, debounced} {
			require.Equal(t, "pending", state(id))
		}
		require.NoError(t, r.Retry(ctx, late))
		await(batch)
		require.Equal(t, debounced, enqueue(jobs.EnqueueOptions{UniqueKey: "k", Replace: true}))
		await(debounced)

		if err := r.PauseQueue(ctx, "*", true); driver == "mysql" && s.old.number == 1 {
			require.ErrorIs(t, err, jobs.ErrOldWorkers)
		} else {
			require.NoError(t, err)
			paused := enqueue(jobs.EnqueueOptions{Queue: "limited"})
			db.MustExec(`UPDATE nines_job_locks SET paused=0 WHERE name='queue sync'`) // to see that it has tried
			for range 2 {
				id := enqueue(jobs.EnqueueOptions{Queue: "sync"})
				old.await("a job in sync", func() bool { // a Step would pause that queue again
					job, err := r.Get(ctx, id)
					return err == nil && job.State == "succeeded"
				})
			}
			require.Equal(t, "pending", state(paused))
			require.NoError(t, r.PauseQueue(ctx, "*", false))
			await(paused)
		}
		old.wait()
		require.NoError(t, jobs.AddWorker(r, func(context.Context, *jobs.Job[command]) error { return nil }, nil))
		require.Equal(t, "succeeded", state(tenant))
	})
}
