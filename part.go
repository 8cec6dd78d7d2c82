package nines

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"reflect"
	"slices"
)

// roles lists the library's services so that each depends only on later ones.
var roles = []string{"jobs", "outbox", "sockets", "leader", "files", "configuration", "cluster"}

// A part is an element of Config.Parts, or the server.
type part struct {
	name     string
	rank     int                         // lower ranks stop first
	run      func(context.Context) error // nil for a closer
	shutdown func(context.Context) error // nil for a function

	abort context.CancelFunc
	done  chan struct{} // closed when run has returned; nil if it never started
}

func inShutdownOrder(values []any) ([]*part, error) {
	var parts []*part
	for i, value := range slices.Backward(values) {
		v := reflect.ValueOf(value)
		if value == nil || (v.Kind() == reflect.Pointer || v.Kind() == reflect.Func) && v.IsNil() {
			return nil, fmt.Errorf("nines: Parts[%d] is nil: leave out parts that are not used", i)
		}
		p := &part{name: fmt.Sprintf("Parts[%d] (%T)", i, value), abort: func() {}}
		if value, ok := value.(interface{ Role() string }); ok {
			p.name = value.Role()
		}
		if v.Kind() == reflect.Pointer && slices.Contains(values[i+1:], value) {
			return nil, fmt.Errorf("nines: %s is in Parts twice: list it once", p.name)
		}
		p.rank = slices.Index(roles, p.name)
		switch value := value.(type) {
		case *http.Server:
			return nil, fmt.Errorf("nines: %s is an HTTP server: pass it as Config.Server", p.name)
		case Service:
			p.run, p.shutdown = value.Run, value.Shutdown
		case interface{ Run(context.Context) error }:
			p.run = value.Run
		case func(context.Context) error:
			p.run = value
		case interface{ Shutdown(context.Context) error }:
			p.rank, p.shutdown = len(roles), value.Shutdown
		case io.Closer:
			p.rank, p.shutdown = len(roles), func(context.Context) error { return value.Close() }
		case interface{ Close() }:
			p.rank, p.shutdown = len(roles), func(context.Context) error { value.Close(); return nil }
		default:
			return nil, fmt.Errorf("nines: %s is not a Service, a func(context.Context) error "+
				"or an io.Closer: leave it out", p.name)
		}
		parts = append(parts, p)
	}
	slices.SortStableFunc(parts, func(a, b *part) int { return a.rank - b.rank })
	return parts, nil
}

func serverPart(server *http.Server, listener net.Listener) (*part, error) {
	serve, addr := server.Serve, ":http"
	if c := server.TLSConfig; c != nil &&
		(len(c.Certificates) > 0 || c.GetCertificate != nil || c.GetConfigForClient != nil) {
		serve, addr = func(l net.Listener) error { return server.ServeTLS(l, "", "") }, ":https"
	}
	if listener == nil {
		var err error
		if listener, err = net.Listen("tcp", cmp.Or(server.Addr, addr)); err != nil {
			return nil, fmt.Errorf("nines: HTTP server: %w", err)
		}
	}
	return &part{name: "HTTP server", shutdown: server.Shutdown, run: func(ctx context.Context) error {
		context.AfterFunc(ctx, func() { _ = server.Close() })
		if err := serve(listener); !errors.Is(err, http.ErrServerClosed) {
			return err
		}
		return nil
	}}, nil
}

func (p *part) start(ctx context.Context, fail func(error)) {
	if p.run == nil {
		return
	}
	ctx, p.abort = context.WithCancel(ctx)
	p.done = make(chan struct{})
	go func() {
		defer close(p.done)
		if err := p.run(ctx); err != nil && !errors.Is(err, ctx.Err()) {
			fail(fmt.Errorf("nines: %s: %w", p.name, err))
		}
	}()
}

func (p *part) stop(ctx context.Context) (err error) {
	if p.run != nil && p.done == nil {
		return nil
	}
	if p.shutdown != nil {
		err = p.shutdown(ctx)
	}
	if p.abort(); p.done != nil {
		<-p.done
	}
	return err
}
