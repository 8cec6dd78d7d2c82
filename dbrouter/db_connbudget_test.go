package dbrouter_test

import (
	"context"
	"database/sql/driver"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/dbrouter"
	"github.com/nines-go/nines/dbrouter/dbroutertest"
	"github.com/nines-go/nines/internal/connbudget"
)

// pingCounter counts the pings on the connections of a simulated server.
type pingCounter struct {
	driver.Connector
	pings *atomic.Int32
}

func (c pingCounter) Connect(ctx context.Context) (driver.Conn, error) {
	conn, err := c.Connector.Connect(ctx)
	if err != nil {
		return nil, err
	}
	return pingedConn{conn.(simulatedConn), c.pings}, nil
}

type simulatedConn interface {
	driver.Conn
	driver.ExecerContext
	driver.QueryerContext
}

type pingedConn struct {
	simulatedConn
	pings *atomic.Int32
}

func (c pingedConn) Ping(context.Context) error {
	c.pings.Add(1)
	return nil
}

// A ping would wait in a paused pooler, which keeps counting its client after the bid has ended.
func TestBidForAFullPoolSendsNoPing(t *testing.T) {
	var pings atomic.Int32
	configure := func(cfg *dbrouter.Config) {
		connector := cfg.Connector
		cfg.MaxOpenConns = 1
		cfg.Connector = func(dsn string) (driver.Connector, error) {
			base, err := connector(dsn)
			return pingCounter{base, &pings}, err
		}
	}

	fake(t, 0, configure, func(t *testing.T, c *dbroutertest.Cluster, r *dbrouter.Router) {
		db := r.Master().DB()
		held, err := db.Conn(t.Context())
		require.NoError(t, err)
		require.NoError(t, held.PingContext(t.Context()))

		// This call counts as waiting, but leaves the next free connection to the monitor's bids.
		result := make(chan error)
		go func() {
			result <- connbudget.Abortable(t.Context(), db, func(ctx context.Context) error {
				time.Sleep(20 * time.Second)
				return ctx.Err()
			})
		}()

		time.Sleep(5 * time.Second)
		dials := c.Server(0).Dials()
		pings.Store(0)
		_ = held.Raw(func(any) error { return driver.ErrBadConn })
		synctest.Wait()

		require.Equal(t, dials+1, c.Server(0).Dials(), "a bid has got a new connection")
		assert.Zero(t, pings.Load())
		require.Zero(t, r.Stats().Sources[0].Pool.InUse)
		require.NoError(t, <-result, "the pool has moved")
	})
}
