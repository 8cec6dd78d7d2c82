package jobs

import (
	"context"
	"fmt"
	"iter"
	"strconv"
)

// Actions yields the operator commands for the console, in display order. The argument of each is
// the name of a schedule or a queue, or the ID of a job.
func (r *Runner) Actions() iter.Seq2[string, func(ctx context.Context, arg string) error] {
	job := func(do func(ctx context.Context, id int64) error) func(ctx context.Context, arg string) error {
		return func(ctx context.Context, arg string) error {
			id, err := strconv.ParseInt(arg, 10, 64)
			if err != nil {
				return fmt.Errorf("jobs: %q is not the ID of a job: give its number", arg)
			}
			return do(ctx, id)
		}
	}

	all := []struct {
		name string
		do   func(ctx context.Context, arg string) error
	}{
		{"run schedule now", r.RunNow},
		{"pause schedule", func(ctx context.Context, arg string) error { return r.PauseSchedule(ctx, arg, true) }},
		{"resume schedule", func(ctx context.Context, arg string) error { return r.PauseSchedule(ctx, arg, false) }},
		{"remove schedule", r.Unschedule},
		{"retry job", job(r.Retry)},
		{"cancel job", job(r.Cancel)},
		{"pause queue", func(ctx context.Context, arg string) error { return r.PauseQueue(ctx, arg, true) }},
		{"resume queue", func(ctx context.Context, arg string) error { return r.PauseQueue(ctx, arg, false) }},
	}

	return func(yield func(string, func(context.Context, string) error) bool) {
		for _, a := range all {
			if !yield(a.name, a.do) {
				return
			}
		}
	}
}
