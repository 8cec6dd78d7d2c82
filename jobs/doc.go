// Package jobs runs one-off and recurring jobs on the nodes of a cluster. Each job is a row in the
// application's PostgreSQL, MySQL, MariaDB or SQLite database.
//
//	type Welcome struct{ User int64 }
//
//	func (Welcome) Kind() string { return "welcome" }
//
//	runner, err := jobs.New(jobs.Config{DB: db})
//	...
//	err = jobs.AddWorker(runner, func(ctx context.Context, job *jobs.Job[Welcome]) error {
//		return sendWelcome(ctx, job.Args.User)
//	}, nil)
//	...
//	go runner.Run(context.Background())
//	defer runner.Shutdown(shutdownCtx)
//
//	id, err := runner.Enqueue(ctx, Welcome{User: 7}, nil)
//
// Every node makes the same calls. [Runner.Every] and [Runner.Cron] call a function periodically,
// [Runner.Schedule] adds recurring jobs, and [Runner.EnqueueTx] enqueues in the caller's
// transaction. [EnqueueOptions] has delays, unique keys, debouncing, concurrency limits, ordering,
// dependencies, batches and tenants.
//
// # Guarantees
//
//   - A job is attempted until it succeeds, runs out of attempts or is cancelled. After a crash or
//     a stall it can run twice, but only the current attempt can record a result.
//   - With [Job.CompleteTx], a job's effects on the database happen exactly once.
//   - Each due time of a schedule, called a slot, yields exactly one row.
//
// A worker must return when its context ends; the Runner cannot stop it.
//
// # Crashes
//
// Each Runner writes heartbeats to the database. When they stop for 15 s, or for about 0.7 s after
// the process has ended and [Config.Cluster] has lost it, any other Runner returns the node's jobs
// to their queues; see also [Config.RescueSilentNodes]. A job that keeps crashing its process is
// delayed and started apart from other jobs. See [StatePending] for the states of a job.
//
// # Lifecycle
//
// New does no I/O. Add the workers before Run, which creates the tables and works until Shutdown.
// Shutdown lets running jobs finish, whereas cancelling the context of Run stops them at once. All
// methods are safe for concurrent use.
//
// On SQLite, use a pool of one connection. A worker that holds a transaction must then use
// EnqueueTx and SaveTx, because Enqueue and Save fail without a free connection.
//
// The [guide] shows the common tasks, and the [reference] has the failure modes and a comparison
// with River. Package jobspgx supports pgx transactions, jobstest simulates time, and jobsprom has
// metrics.
//
// [guide]: https://github.com/nines-go/nines/blob/main/docs/jobs.md
// [reference]: https://github.com/nines-go/nines/blob/main/docs/reference/jobs.md
package jobs
