package lease

import (
	"context"
	"time"

	"github.com/nines-go/nines/election/internal/core"
	"github.com/nines-go/nines/internal/connbudget"
)

// Grant is a mutex that is held.
type Grant struct {
	Term     uint64
	Holder   string
	Sent     core.Now // the lease's validity counts from here
	Store    *Store
	PoolErr  error // why no connection is reserved for renewals
	SweepErr error // why the rows of unused mutexes were not deleted

	pool   any
	keeper *keeper // nil: each statement borrows a connection
}

// keeper is the connection on which all mutexes of one pool are renewed and released.
type keeper struct {
	pin     *Pin
	turn    chan struct{}
	release func()
}

var keepers shared[*keeper]

// grant joins the pool's keeper. The first holder contributes the connection on which it acquired
// the mutex, so that not even its first renewal waits for the pool.
func (c *Contender) grant(got core.Acquired, sweepErr error) *Grant {
	g := &Grant{
		Term: got.Term, Holder: c.holder, Sent: got.Sent, Store: c.Store, SweepErr: sweepErr,
		pool: c.pool,
	}
	if !c.pin.Pinned { // SQLite has one writer, so a reserved connection would not help
		return g
	}
	g.keeper, g.PoolErr = keepers.join(c.pool, func() (*keeper, error) {
		release, err := connbudget.Reserve(c.DB)
		if err != nil {
			return nil, err
		}
		return &keeper{pin: c.pin, turn: make(chan struct{}, 1), release: release}, nil
	})
	switch {
	case g.keeper == nil:
		c.pin.giveBack()
		c.pin = &Pin{DB: c.DB}
	case g.keeper.pin != c.pin:
		c.pin.giveBack()
		c.pin = g.keeper.pin
	}
	return g
}

// do runs fn when it is the grant's turn on the shared connection. From then on ctx cannot cancel
// fn, because that would close the connection of the other holders.
func (g *Grant) do(ctx context.Context, fn func(context.Context) error) error {
	if g.keeper == nil {
		return fn(ctx)
	}
	select {
	case g.keeper.turn <- struct{}{}:
		defer func() { <-g.keeper.turn }()
	case <-ctx.Done():
		return ctx.Err()
	}
	timeout := min(max(g.Store.TTL/3, time.Second), baseTTL)
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), timeout)
	defer cancel()
	return fn(ctx)
}

// Renew extends the lease. It returns false if the mutex was lost.
func (g *Grant) Renew(ctx context.Context) (ok bool, err error) {
	err = g.do(ctx, func(ctx context.Context) error {
		_, ok, err = g.Store.Renew(ctx, g.Term, g.Holder, g.Store.stamp())
		return err
	})
	return ok, err
}

// Release frees the mutex.
func (g *Grant) Release(ctx context.Context) error {
	return g.do(ctx, func(ctx context.Context) error {
		return g.Store.Release(ctx, g.Term, g.Holder, "")
	})
}

// Close gives up the grant's share of the reserved connection. Call it once.
func (g *Grant) Close() {
	if g.keeper == nil {
		return
	}
	last := false
	keepers.leave(g.pool, func() { g.keeper.release(); last = true })
	if last {
		g.keeper.pin.close()
		g.keeper.pin.giveBack()
	}
}
