package sqlconn

import (
	"context"
	"database/sql/driver"
	"math"

	"github.com/nines-go/nines/internal/db/dialect"
	"github.com/nines-go/nines/internal/db/pooler"
)

// LibPQ returns the connector for a pool of lib/pq that has no router. Its calls end with their
// context, are sent once, are not mixed up by a pooler, and report no commit that was interrupted.
// It sets no timeout, and the errors of the server stay the driver's own. The pools of one data source
// should share a Detector.
func LibPQ(base driver.Connector, dsn string, detector *pooler.Detector) driver.Connector {
	return plainConnector{NewConnector(Options{
		Base:         base,
		DSN:          dsn,
		Dialect:      dialect.Postgres,
		Detector:     detector,
		Plain:        true,
		Blocks:       true,
		MaxAbandoned: math.MaxInt,
		AtMostOnce:   true,
		Disconnected: dialect.SessionEnded,
	})}
}

type plainConnector struct{ *Connector }

func (c plainConnector) Connect(ctx context.Context) (driver.Conn, error) {
	conn, dialedAt, err := c.dial(ctx)
	if err != nil {
		return nil, err
	}

	if _, err := c.adaptToPooler(ctx, conn, dialedAt); err != nil {
		return nil, err
	}

	conn.(*Conn).unused = true
	return conn, nil
}

// Registered returns the connector of a driver for a data source, as sql.Open finds it.
func Registered(d driver.Driver, dsn string) (driver.Connector, error) {
	if dc, ok := d.(driver.DriverContext); ok {
		return dc.OpenConnector(dsn)
	}
	return dsnConnector{d, dsn}, nil
}

// dsnConnector adapts a driver that does not implement driver.DriverContext.
type dsnConnector struct {
	driver driver.Driver
	dsn    string
}

func (c dsnConnector) Connect(context.Context) (driver.Conn, error) { return c.driver.Open(c.dsn) }
func (c dsnConnector) Driver() driver.Driver                        { return c.driver }
