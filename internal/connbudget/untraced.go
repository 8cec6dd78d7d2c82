package connbudget

import "context"

type untracedKey struct{}

// Untraced returns a context for statements that tracing can omit, but that otherwise count as the
// program's, unlike Housekeeping. The claim of a job is one: a router must count it as a write, so
// that the worker reads from no replica that lacks the job's data. The context must not be passed
// to the program's callbacks.
func Untraced(ctx context.Context) context.Context {
	return context.WithValue(ctx, untracedKey{}, true)
}

// IsUntraced reports whether ctx derives from Untraced or Housekeeping.
func IsUntraced(ctx context.Context) bool {
	return ctx.Value(untracedKey{}) != nil || IsHousekeeping(ctx)
}
