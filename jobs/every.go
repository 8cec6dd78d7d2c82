package jobs

import (
	"context"
	"fmt"
	"slices"
	"time"
)

// everyArgs are the empty arguments of the jobs of Runner.Every. Each name has its own kind, so
// that only the nodes that have its function claim them.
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
// after the interval if that is longer.
//
// Every registers a schedule of that name and a worker of the kind "every:" + name, in the queue
// "default". The schedule stays in the database until Unschedule. For other settings, use
// [AddWorker] and [Runner.Schedule].
func (r *Runner) Every(name string, interval time.Duration, fn func(ctx context.Context) error) error {
	args, spec := everyArgs{name}, Every(interval)
	switch {
	case fn == nil:
		return fmt.Errorf("jobs: Every %q: the function is nil", name)
	case validName(name) != nil || len(args.Kind()) > maxName:
		return fmt.Errorf("jobs: Every %q: name it with 1 to %d bytes of printable ASCII without spaces",
			name, maxName-len(everyPrefix))
	case spec.Err() != nil:
		return fmt.Errorf("jobs: Every %q: %w", name, spec.Err())
	case !r.cfg.NoWorkers && !slices.Contains(r.workers.current.Load().queues, defaultQueue):
		return fmt.Errorf("jobs: Every %q: this process does not serve the queue %q: add it to Config.Queues",
			name, defaultQueue)
	}
	// The further attempts are for crashes, about which the policy is not asked.
	noRetry := RetryFunc(func(int, error) (time.Duration, bool) { return 0, false })
	w := newWorker(WorkerOptions{Timeout: max(interval, defaultTimeout), MaxAttempts: 3, RetryPolicy: noRetry},
		func(ctx context.Context, _ *execution) error { return fn(ctx) })
	if err := r.addWorker("Every", args.Kind(), w); err != nil {
		return err
	}
	err := r.Schedule(name, spec, args, nil)
	if err != nil {
		r.workers.change(func(v *workerView) { delete(v.byKind, args.Kind()) })
	}
	return err
}
