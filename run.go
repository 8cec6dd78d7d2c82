package nines

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"time"
)

// Config describes what Run runs. Every field is optional.
type Config struct {
	// Server is the application's HTTP server. It serves HTTPS if its TLSConfig has a certificate.
	Server *http.Server
	// Listener is where Server accepts connections. By default Run listens on Server.Addr.
	Listener net.Listener

	// Parts lists the components of the process. Run knows how the library's own depend on each
	// other, so their order does not matter. A part is one of these:
	//
	//   - A [Service], such as a cluster node, an elector, a hub or a job runner.
	//   - A func(context.Context) error, or a value with only such a Run method. Its context is
	//     canceled at shutdown. It may also return nil earlier.
	//   - A value with only a Shutdown or Close method, such as a database, a file store or a tracer
	//     provider. It is closed last.
	//
	// Pass the same list as console.Config.Parts to get cards and readiness checks for the parts.
	Parts []any

	// DrainDelay is how long Server keeps accepting requests after readiness has turned false.
	// Set it to the time that the load balancer needs to notice. The default is 0.
	DrainDelay time.Duration
	// ShutdownTimeout bounds the whole shutdown, including DrainDelay. The default is 25 s, which
	// fits into the default grace period of Kubernetes.
	ShutdownTimeout time.Duration
}

// A Service is a part with a graceful shutdown. Run blocks until Shutdown is called, or stops at
// once when its context ends.
type Service interface {
	Run(ctx context.Context) error
	Shutdown(ctx context.Context) error
}

// Run runs the server and the parts until ctx ends or one of them fails, and then shuts down:
//
//  1. It calls Drain on the parts that have that method, which makes the cluster node not ready and
//     hands over leadership, and waits for DrainDelay.
//  2. It stops the server after the requests in flight.
//  3. It stops the application's own services and functions, last in the list first.
//  4. It stops jobs, outbox, hub, elector, file proof, configuration and cluster node, in that order.
//  5. It closes the other parts, last in the list first.
//
// Each step may use two thirds of the remaining time and is then canceled, so a stuck request does
// not prevent the node from leaving the cluster gracefully.
//
// Run returns the first error, or nil after a clean shutdown. It does not handle signals; pass the
// context from signal.NotifyContext.
func Run(ctx context.Context, cfg Config) error {
	timeout := cmp.Or(cfg.ShutdownTimeout, 25*time.Second)
	switch {
	case timeout < time.Millisecond:
		return fmt.Errorf("nines: ShutdownTimeout is %v: use a duration such as 25*time.Second", timeout)
	case cfg.DrainDelay < 0 || cfg.DrainDelay >= timeout:
		return fmt.Errorf("nines: DrainDelay is %v: use a part of ShutdownTimeout (%v)", cfg.DrainDelay, timeout)
	case cfg.Server == nil && cfg.Listener != nil:
		return errors.New("nines: Config.Listener is set without a Server")
	}
	parts, err := inShutdownOrder(cfg.Parts)
	if err != nil {
		return err
	}
	failed, fail := context.WithCancelCause(context.Background()) // keeps the first error
	defer fail(nil)
	if cfg.Server != nil {
		if server, err := serverPart(cfg.Server, cfg.Listener); err != nil {
			fail(err)
		} else {
			parts = append([]*part{server}, parts...)
		}
	}
	if failed.Err() == nil { // a process that cannot listen does not join the cluster
		for _, p := range parts {
			p.start(context.WithoutCancel(ctx), fail)
		}
	}
	select {
	case <-ctx.Done():
	case <-failed.Done():
	}

	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), timeout)
	defer cancel()
	delay := time.After(cfg.DrainDelay)
	for _, p := range cfg.Parts {
		if p, ok := p.(interface{ Drain(context.Context) error }); ok {
			_ = step(ctx, p.Drain) // peers that miss it notice the leave
		}
	}
	select {
	case <-delay:
	case <-failed.Done():
	}
	for _, p := range parts {
		if err := step(ctx, p.stop); err != nil {
			fail(fmt.Errorf("nines: stop %s: %w", p.name, err))
		}
		p.abort()
	}
	return context.Cause(failed)
}

// step runs fn for at most two thirds of the time that ctx has left, even if fn ignores its context.
func step(ctx context.Context, fn func(context.Context) error) error {
	deadline, _ := ctx.Deadline()
	ctx, cancel := context.WithTimeout(ctx, time.Until(deadline)/3*2)
	defer cancel()
	done := make(chan error, 1)
	go func() { done <- fn(ctx) }()
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}
