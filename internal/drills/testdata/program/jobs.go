package main

import (
	"context"
	"database/sql"
	"time"

	"github.com/nines-go/nines/jobs"
)

// A task adds one row to the ledger. A scheduled one has no Name.
type task struct{ Name string }

func (task) Kind() string { return "task" }

// addJobs gives each node a queue of its own, so that its peers cannot hide a runner that is stuck.
// All nodes share the queue of the schedule.
func (p *program) addJobs(context.Context) {
	runner := must(p.app.Jobs(&jobs.Config{Queues: map[string]int{"default": 4, p.Name: 4}}))
	check(jobs.AddWorker(runner, p.work, &jobs.WorkerOptions{Timeout: p.Timeout}))
	check(runner.Schedule("tick", jobs.Every(time.Second), task{}, &jobs.ScheduleOptions{Overlap: jobs.OverlapAllow}))
	p.onEveryNode("enqueue", func(ctx context.Context, r *record) error {
		_, err := runner.Enqueue(ctx, task{r.Name}, &jobs.EnqueueOptions{Queue: p.Name})
		return err
	})
}

// work returns when ctx ends, as a worker must, even if the driver does not.
func (p *program) work(ctx context.Context, job *jobs.Job[task]) error {
	op, name := "jobs", job.Args.Name
	if name == "" {
		op, name = "schedule", job.Slot.UTC().Format(time.RFC3339)
	}
	return p.record(op, func(r *record) error {
		r.Name = name
		done := make(chan error, 1)
		go func() {
			done <- p.inTx(ctx, func(tx *sql.Tx) error {
				if err := insert(ctx, tx, op, name, 0); err != nil {
					return err
				}
				if err := job.CompleteTx(ctx, tx); err != nil {
					return err
				}
				return tx.Commit()
			})
		}()
		select {
		case err := <-done:
			return err
		case <-ctx.Done():
			return ctx.Err()
		}
	})
}
