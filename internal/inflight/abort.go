package inflight

import (
	"context"
	"sync/atomic"
)

// An Outcome lets a handler have its response aborted by the server, outside all middleware. It
// does not refer to the response, because a WebSocket keeps its request's context.
type Outcome struct{ succeeding, aborted atomic.Bool }

// Succeed notes that the response has begun, with a status that is not an error.
func (o *Outcome) Succeed() { o.succeeding.Store(true) }

// Aborted reports whether the server must break the response when the handler has returned.
func (o *Outcome) Aborted() bool { return o.aborted.Load() }

// Abort marks the response of the request of ctx as incomplete, and reports whether the request has
// an Outcome. It leaves a response alone that has not begun as a success: middleware that buffers,
// such as http.TimeoutHandler, may send its own in place of the incomplete one.
func Abort(ctx context.Context) bool {
	r, ok := ctx.Value(interruptKey{}).(*request)
	if ok && r.outcome.succeeding.Load() {
		r.outcome.aborted.Store(true)
	}
	return ok
}
