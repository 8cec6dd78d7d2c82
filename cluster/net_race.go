package cluster

import (
	"context"
	"errors"
	"net"
	"time"
)

// route is one way to connect to a process.
type route struct {
	delay time.Duration // how long the routes before it are tried alone, unless they all fail
	dial  func(ctx context.Context) (c net.Conn, via string, err error)
}

// race starts the routes in order and returns the first connection that is established. It cancels
// the other dials, and waits for them.
func race(ctx context.Context, routes ...route) (c net.Conn, via string, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	type result struct {
		c   net.Conn
		via string
		err error
	}

	results := make(chan result)
	var errs []error
	for inFlight := 0; inFlight > 0 || len(routes) > 0; {
		// While dials are in flight, the next route starts when its delay has passed. Each result
		// begins that delay again.
		var next <-chan time.Time
		if len(routes) > 0 && inFlight > 0 {
			next = time.After(routes[0].delay)
		}
		if inFlight > 0 {
			select {
			case r := <-results:
				inFlight--
				switch {
				case r.err != nil:
					errs = append(errs, r.err)
				case c == nil:
					c = r.c
					via = r.via
					routes = nil
					cancel()
				default:
					r.c.Close()
				}
				continue
			case <-next:
			}
		}

		dial := routes[0].dial
		routes = routes[1:]
		inFlight++
		go func() {
			c, via, err := dial(ctx)
			results <- result{c, via, err}
		}()
	}

	if c == nil {
		return nil, "", errors.Join(errs...)
	}
	return c, via, nil
}
