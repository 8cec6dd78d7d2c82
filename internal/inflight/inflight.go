// Package inflight tells the calls of an HTTP request that their server is shutting down.
package inflight

import "context"

type interruptKey struct{}

// WithInterrupt returns a copy of an HTTP request's context that carries interrupt. The server
// cancels interrupt if it shuts down while the request is in flight.
func WithInterrupt(ctx, interrupt context.Context) context.Context {
	return context.WithValue(ctx, interruptKey{}, interrupt)
}

// Interrupt returns the context that was given to WithInterrupt, or nil. A call that may wait
// indefinitely should return when it ends, because the server's shutdown waits for the request.
func Interrupt(ctx context.Context) context.Context {
	interrupt, _ := ctx.Value(interruptKey{}).(context.Context)
	return interrupt
}
