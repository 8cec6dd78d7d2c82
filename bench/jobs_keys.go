package main

import (
	"context"
	"fmt"
	"time"

	"github.com/jmoiron/sqlx"

	"github.com/nines-go/nines/jobs"
)

// oursFillWith returns a function that enqueues jobs with a rule. With "order" each job has its own
// key, with "batch" each thousand is a batch and its callback, and otherwise five tenants share the
// jobs.
func oursFillWith(rule string) func(r *jobs.Runner, n int) {
	return func(r *jobs.Runner, n int) {
		ctx := context.Background()
		for k := range n / 1000 {
			var opts jobs.EnqueueOptions
			var err error
			all := make([]jobs.EnqueueRequest, 1000)
			switch rule {
			case "batch":
				opts.Batch, err = r.OpenBatch(ctx, nop{}, nil)
				all = all[1:]
			case "tenant", "throttled":
				opts.Tenant = fmt.Sprint("tenant-", k%5)
			}
			for i := range all {
				if rule == "order" {
					opts.OrderKey = fmt.Sprint("account-", 1000*k+i)
				}
				all[i] = jobs.EnqueueRequest{Args: nop{}, Options: opts}
			}
			if err == nil {
				_, err = r.EnqueueAll(ctx, all)
			}
			if err == nil && rule == "batch" {
				err = r.CloseBatch(ctx, opts.Batch)
			}
			if err != nil {
				panic(err)
			}
		}
	}
}

// oursThrottle leaves n tenants that have used up their rates and each have a job waiting.
func oursThrottle(db *sqlx.DB, n int) {
	ctx, r := context.Background(), oursRunner(db, nil, nil)
	for i := range n {
		tenant := fmt.Sprint("throttled-", i)
		err := r.SetTenantRateLimit(ctx, tenant, jobs.RateLimit{Max: 1, Interval: time.Hour})
		if err == nil {
			_, err = r.EnqueueMany(ctx, []jobs.Args{nop{}, nop{}}, &jobs.EnqueueOptions{Tenant: tenant})
		}
		if err != nil {
			panic(err)
		}
	}
	defer oursRun(r)()
	for r.Stats().Succeeded < int64(n) {
		time.Sleep(20 * time.Millisecond)
	}
}

// oursMemory returns the most live heap, in MiB, that a Runner adds while it works through jobs that
// each have their own order key, limit key and tenant.
func oursMemory(db *sqlx.DB, keys int) float64 {
	ctx, r := context.Background(), oursRunner(db, nil, nil)
	err := r.Migrate(ctx)
	if err == nil { // the rows that EnqueueTx would write
		_, err = db.ExecContext(ctx, fmt.Sprintf(`INSERT INTO nines_jobs (kind, queue, state, held, order_key, order_turn,
			limit_key, limit_max, outcome, priority, run_us, deadline_us, attempt, uncounted, max_attempts, node, cancel,
			args, progress, note, error, created_us, started_us, done_us)
			SELECT 'nop', 'default for t'||i, -1, 3, 'o'||i, 2, 'l'||i, 1, 'pending', 0, i, 0, 0, 0, 0, '', 0,
			'{"At":0}', 0, '', '', i, 0, 0 FROM generate_series(1,%d) i`, keys))
	}
	if err != nil {
		panic(err)
	}
	before, most := heapMiB(), 0.0
	defer oursRun(r)()
	for range 50 {
		time.Sleep(100 * time.Millisecond)
		most = max(most, heapMiB()-before)
	}
	if r.Stats().Succeeded == 0 {
		panic("no job ran beside a million keys")
	}
	return most
}
