// Package inflight tells the calls of an HTTP request that their server is shutting down, and breaks
// responses that are incomplete.
package inflight

import (
	"context"
	"sync/atomic"
)

type interruptKey struct{}

// A request is the value in the context. wsfanout's reqctx knows by this type's name that the value
// is not pooled, and so lets the handler of a WebSocket return.
type request struct {
	interrupt context.Context
	draining  *atomic.Bool
}

// WithInterrupt returns a copy of an HTTP request's context that carries interrupt. The server
// sets draining when it wants no more requests, and cancels interrupt if it shuts down while the
// request is in flight.
func WithInterrupt(ctx, interrupt context.Context, draining *atomic.Bool) context.Context {
	return context.WithValue(ctx, interruptKey{}, &request{interrupt, draining})
}

// Draining reports whether ctx belongs to a request whose server wants no more of them.
func Draining(ctx context.Context) bool {
	r, ok := ctx.Value(interruptKey{}).(*request)
	return ok && r.draining.Load()
}

// Interrupt returns the context that was given to WithInterrupt, or nil. A call that may wait
// indefinitely should return when it ends, because the server's shutdown waits for the request.
func Interrupt(ctx context.Context) context.Context {
	if r, ok := ctx.Value(interruptKey{}).(*request); ok {
		return r.interrupt
	}
	return nil
}
