package pooler

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/nines-go/nines/internal/cpulag"
	"github.com/nines-go/nines/internal/dialect"
)

const (
	// secondSessionTimeout bounds the wait for a second session behind a pooler, which may be full.
	secondSessionTimeout = 2 * time.Second
	// dedicatedTTL is how long new connections rely on a comparison that has found no sharing. An
	// operator can change a pooler's mode.
	dedicatedTTL = time.Minute

	tooManyConnections = "53300"
)

// rounds are those of Alternate. Nearly all connections of an unknown route are direct.
var rounds = map[Route]int{Unknown: 3, Relayed: 6}

// ErrUntested reports that a second connection has failed, and that nothing else shows a pooler.
var ErrUntested = errors.New("a second connection, which tests for a pooler, has failed")

// An Opener returns another connection of a data source, and the function that releases it.
type Opener func(ctx context.Context) (c Conn, release func(), err error)

// A Detector tests the connections of one data source. It is safe for concurrent use.
type Detector struct {
	tested, found atomic.Bool

	comparing   chan struct{}       // a semaphore, which guards dedicatedAt
	dedicatedAt map[Route]time.Time // when a comparison has last found no sharing
}

// NewDetector returns a Detector that has found nothing.
func NewDetector() *Detector {
	return &Detector{comparing: make(chan struct{}, 1), dedicatedAt: map[Route]time.Time{}}
}

// Tested reports whether Shares has had a result.
func (d *Detector) Tested() bool { return d.tested.Load() }

// Found reports whether Shares has returned true, as all later calls then do.
func (d *Detector) Found() bool { return d.found.Load() }

// Shares reports whether c, which has the given route, shares its sessions with other clients. A
// pooler that has never given a second session for the comparison is assumed to do so.
func (d *Detector) Shares(ctx context.Context, route Route, c Conn, open Opener) (bool, error) {
	if route != Direct {
		if err := d.update(ctx, route, c, open); err != nil {
			return false, err
		}
	}

	d.tested.Store(true)
	return d.Found(), nil
}

// update makes a comparison, unless the result of an earlier one still holds.
func (d *Detector) update(ctx context.Context, route Route, c Conn, open Opener) error {
	select {
	case d.comparing <- struct{}{}:
		defer func() { <-d.comparing }()
	case <-ctx.Done():
		return ctx.Err()
	}

	compared, wasDedicated := d.dedicatedAt[route]
	if d.Found() || (wasDedicated && time.Since(compared) < dedicatedTTL) {
		return nil
	}

	shared, err := compare(ctx, route, c, open)
	switch {
	case err == nil:
	case !errors.Is(err, ErrUntested) || ctx.Err() != nil:
		return err
	case wasDedicated:
	case route == Relayed:
		shared = true
	case dialect.State(err) != tooManyConnections: // Only a server refuses a login with that code.
		return err
	}

	if shared {
		d.found.Store(true)
	} else {
		d.dedicatedAt[route] = time.Now()
	}
	return nil
}

// compare runs Alternate on c and a connection from open. A failure of the latter wraps ErrUntested.
func compare(ctx context.Context, route Route, c Conn, open Opener) (bool, error) {
	opening := ctx
	if route == Relayed {
		var cancel context.CancelFunc
		opening, cancel = cpulag.WithTimeout(ctx, secondSessionTimeout)
		defer cancel()
	}

	other, release, err := open(opening)
	if err != nil {
		return false, fmt.Errorf("%w: %w", ErrUntested, err)
	}
	defer release()

	// A session pooler assigns the session with the first statement.
	if _, err := other.Value(opening, sessionQuery); err != nil {
		return false, fmt.Errorf("%w: %w", ErrUntested, err)
	}

	_, shared, err := Alternate(rounds[route],
		func() (string, error) { return c.Value(ctx, sessionQuery) },
		func() (string, error) { return other.Value(ctx, sessionQuery) })
	return shared, err
}
