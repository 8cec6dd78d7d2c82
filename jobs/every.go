package jobs

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"
)

// everyArgs are the empty arguments of the jobs of Runner.Every and Runner.Cron. Each name has its
// own kind, so that only the nodes that have its function claim them.
type everyArgs struct{ name string }

const everyPrefix = "every:"

func (a everyArgs) Kind() string { return everyPrefix + a.name }

// Every replaces a ticker: it calls fn once per interval in the whole cluster, on one of the nodes
// that have registered the name. Call it before Run. The name has at most 122 bytes of printable
// ASCII without spaces. The interval is at least a second, and is aligned as for the function
// [Every], so a restart does not postpone the next call.
//
// Calls do not overlap, and after downtime one call makes up for those that were missed. An error
// or a panic is recorded as a failed job and not retried, since the next call follows anyway. A
// call that a crash or a shutdown interrupts is repeated. The context of fn ends after an hour, or
// after the interval if that is longer. The extra call of [Runner.RunNow] can overlap one that runs
// on another node.
//
// During Run, each name has a worker of its own beyond Config.Queues, so a call waits neither for a
// backlog nor for busy workers. Set Config.NoDedicatedWorkers to keep calls within the queue's
// number of workers instead. A pause, rate limit or cluster limit of the queue always applies.
// Under such a limit, calls take turns with the queue's other jobs.
//
// Every registers a schedule of that name and a worker of the kind "every:" + name, in the queue
// "default". The schedule stays in the database until Unschedule. For other settings, use
// [AddWorker] and [Runner.Schedule].
func (r *Runner) Every(name string, interval time.Duration, fn func(ctx context.Context) error) error {
	return r.scheduleFunc("Every", name, Every(interval), "", fn)
}

// Cron is like [Runner.Every], but calls fn at the times of a cron expression, for which see the
// function [Cron]. The times are in UTC, unless expr begins with a time zone, as in
// "CRON_TZ=Europe/Berlin 0 3 * * *". The context of fn ends after an hour, or after the longest
// gap between the next 32 calls if that is longer.
func (r *Runner) Cron(name, expr string, fn func(ctx context.Context) error) error {
	var zone string
	if words := strings.Fields(expr); len(words) > 1 {
		if key, value, _ := strings.Cut(words[0], "="); value != "" && (key == "CRON_TZ" || key == "TZ") {
			zone = value
			expr = strings.Join(words[1:], " ")
		}
	}
	return r.scheduleFunc("Cron", name, Cron(expr), zone, fn)
}

// scheduleFunc registers a schedule and its worker. Its errors name the exported call.
func (r *Runner) scheduleFunc(call, name string, spec Spec, zone string, fn func(context.Context) error) error {
	args := everyArgs{name}
	switch {
	case fn == nil:
		return fmt.Errorf("jobs: %s %.128q: the function is nil", call, name)
	case validName(name) != nil || len(args.Kind()) > maxName:
		return fmt.Errorf("jobs: %s %.128q: name it with 1 to %d bytes of printable ASCII without spaces",
			call, name, maxName-len(everyPrefix))
	case spec.Err() != nil:
		return fmt.Errorf("jobs: %s %.128q: %w", call, name, spec.Err())
	case !r.cfg.NoWorkers && !slices.Contains(r.workers.current.Load().queues, defaultQueue):
		return fmt.Errorf("jobs: %s %.128q: this process does not serve the queue %q: add it to Config.Queues",
			call, name, defaultQueue)
	}

	// The timeout is the longest of several gaps between calls, so that it does not depend on the
	// day on which the process starts.
	timeout := defaultTimeout
	slot := spec.Next(time.Now(), nil)
	for range 32 {
		next := spec.Next(slot, nil)
		if next.IsZero() {
			break
		}
		timeout = max(timeout, next.Sub(slot))
		slot = next
	}

	// A failed call is not retried. The further attempts are for crashes, after which the policy is
	// not consulted.
	noRetry := RetryFunc(func(int, error) (time.Duration, bool) { return 0, false })
	busy := make(chan struct{}, 1) // the job of a RunNow may be claimed beside a running call
	w := newWorker(WorkerOptions{Timeout: timeout, MaxAttempts: 3, RetryPolicy: noRetry},
		func(ctx context.Context, _ *execution) error {
			select {
			case busy <- struct{}{}:
				defer func() { <-busy }()
				return fn(ctx)
			case <-ctx.Done():
				return ctx.Err()
			}
		})
	w.dedicated = true

	if err := r.addWorker(call, args.Kind(), w); err != nil {
		return err
	}

	err := r.Schedule(name, spec, args, &ScheduleOptions{TimeZone: zone})
	if err != nil {
		r.workers.change(func(v *workerView) { delete(v.byKind, args.Kind()) })
	}
	return err
}

// warnOfDedicatedWorkers logs a warning if calls can run beside the only worker of their queue. A
// program with one worker probably relies on running one job at a time.
func (r *Runner) warnOfDedicatedWorkers(functions int) {
	serial := r.cfg.NoDedicatedWorkers || r.cfg.ClusterLimits[defaultQueue] == 1
	if functions > 0 && !serial && r.workers.limits()[defaultQueue] == 1 {
		r.log.Warn("jobs: the queue has one worker, but the functions of Every and Cron run beside it",
			"queue", defaultQueue, "functions", functions,
			"remedy", "to run one job at a time, set jobs.Config.NoDedicatedWorkers")
	}
}
