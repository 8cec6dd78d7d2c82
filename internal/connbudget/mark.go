package connbudget

import "context"

type housekeepingKey struct{}

// Housekeeping returns a context for statements that the library makes on its own behalf, such as
// polls and heartbeats. They do not count as writes of the program, and tracing can omit them. The
// context must not be passed to the program's callbacks.
func Housekeeping(ctx context.Context) context.Context {
	return context.WithValue(ctx, housekeepingKey{}, true)
}

// IsHousekeeping reports whether ctx derives from Housekeeping.
func IsHousekeeping(ctx context.Context) bool { return ctx.Value(housekeepingKey{}) != nil }

// PreferMaster returns a context whose reads through Router.DB go to the master while that is
// available, unless dbrouter.Stale or UseSearch is applied to it. Package dbrouter replaces it during
// initialization, so that callers need not import that package.
var PreferMaster = func(ctx context.Context) context.Context { return ctx }

type taskKey struct{}

// WithTask returns a context for the statements of one background loop. They follow the rule for
// late statements even if they are not housekeeping, and hold back no other loop of their part. The
// context must not be passed to the program's callbacks.
func WithTask(ctx context.Context, name string) context.Context {
	return context.WithValue(ctx, taskKey{}, name)
}

// HasTask reports whether ctx derives from WithTask. The claim of a job has a task, but is not
// housekeeping: a router must count it as a write, so that the worker reads from no replica that
// lacks the job's data.
func HasTask(ctx context.Context) bool { return ctx.Value(taskKey{}) != nil }
