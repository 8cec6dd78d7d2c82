package dbrouter

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"reflect"

	"github.com/nines-go/nines/dbrouter/internal/sqlconn"
	"github.com/nines-go/nines/dbrouter/internal/sqlscan"
	"github.com/nines-go/nines/internal/datasource"
	"github.com/nines-go/nines/internal/dialect"
)

// purpose is what the connections of a connector are for.
type purpose int

const (
	forProbes purpose = iota // the router's own questions
	forWrites                // a statement must not run twice
	forReads                 // on a replica: nothing may write
)

// newConnector finds the connector of a data source: that of the configuration, else that of the registered driver.
// It refuses to dial while maxLeft connections are left behind in calls that a frozen server does not answer.
func newConnector(cfg *Config, dsn string, p purpose, setup [][]string, maxLeft int) (*sqlconn.Connector, error) {
	d, err := dialect.Of(cfg.DriverName)
	if err != nil {
		return nil, err
	}
	c := sqlconn.Options{
		DSN: dsn, Dialect: d, Setup: setup, MaxAbandoned: maxLeft,
		Timeout: cfg.QueryTimeout, Pooler: cfg.Pooler,
		AtMostOnce:   p == forWrites && d == dialect.Postgres,
		AdmitInTx:    p == forReads && cfg.Pooler,
		Disconnected: func(err error) bool { return builtinFault(d, err) == FaultConnection },
		Replica:      p == forReads && d != dialect.SQLite,
	}
	if p == forWrites {
		c.UnknownOutcome = unknown
	}
	if p == forReads && len(setup) > 0 {
		c.ChangesSession = func(query string) bool { return sqlscan.ChangesSession(d, query) }
	}
	if cfg.Connector != nil {
		if c.Base, err = cfg.Connector(dsn); err != nil {
			return nil, RedactError(cfg.DriverName, dsn, err)
		}
		// A driver that is wrapped cannot be told from others: who says postgres means lib/pq.
		c.Blocks = cfg.DriverName == "postgres" || blocks(c.Base.Driver())
		return sqlconn.NewConnector(c), nil
	}
	db, err := sql.Open(cfg.DriverName, dsn)
	if err != nil {
		return nil, &sourceError{datasource.Unparsable(d, err), err}
	}
	registered := db.Driver()
	if err := db.Close(); err != nil {
		return nil, err
	}
	c.Base, c.Blocks = plainConnector{registered, dsn}, blocks(registered)
	if dc, ok := registered.(driver.DriverContext); ok {
		if c.Base, err = dc.OpenConnector(dsn); err != nil {
			return nil, &sourceError{datasource.Unparsable(d, err), err}
		}
	}
	return sqlconn.NewConnector(c), nil
}

// blocks reports whether a driver goes on reading from a server that does not answer after the context has ended: lib/pq asks the server to
// cancel and waits for the answer, which a frozen server never gives.
func blocks(d driver.Driver) bool {
	t := reflect.TypeOf(d)
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	return t.PkgPath() == "github.com/lib/pq"
}

// plainConnector is that of a driver without one.
type plainConnector struct {
	driver driver.Driver
	dsn    string
}

func (p plainConnector) Connect(context.Context) (driver.Conn, error) { return p.driver.Open(p.dsn) }
func (p plainConnector) Driver() driver.Driver                        { return p.driver }
