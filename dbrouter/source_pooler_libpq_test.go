package dbrouter_test

import (
	"database/sql/driver"
	"log/slog"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/stdlib"
	"github.com/lib/pq"
	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/dbrouter"
	"github.com/nines-go/nines/internal/lab"
	"github.com/nines-go/nines/internal/timing"
)

const (
	libPQWarning     = `level=WARN msg="with lib/pq behind a pooler`
	binaryParameters = " binary_parameters=yes"
)

// A disguisedConnector hides its driver's type, as a wrapper for tracing does.
type disguisedConnector struct{ driver.Connector }

func (c disguisedConnector) Driver() driver.Driver {
	return struct{ driver.Driver }{c.Connector.Driver()}
}

func disguised(connect func(string) (driver.Connector, error)) func(string) (driver.Connector, error) {
	return func(dsn string) (driver.Connector, error) {
		c, err := connect(dsn)
		return disguisedConnector{c}, err
	}
}

// The warning depends only on the configuration, so no pooler is started.
func TestWarningAboutLibPQ(t *testing.T) {
	t.Parallel()
	_, postgres := lab.Database(t)
	_, mysql := lab.MySQL(t)
	safe := postgres + binaryParameters
	replica := standIn(postgres)[0]
	libPQ := func(dsn string) (driver.Connector, error) { return pq.NewConnector(dsn) }
	pgx := stdlib.GetDefaultDriver().(driver.DriverContext).OpenConnector

	for _, x := range []struct {
		name     string
		driver   string
		connect  func(string) (driver.Connector, error)
		master   string
		replicas []string
		search   []string
		direct   bool
		unsafe   string // the data source that the warning names, if there is one
	}{
		{name: "master", driver: "postgres", master: postgres, unsafe: postgres},
		{name: "replica", driver: "postgres", master: safe, replicas: []string{replica}, unsafe: replica},
		{name: "search replica", driver: "postgres", master: safe, search: []string{replica}, unsafe: replica},
		{name: "connector", driver: "pgx", connect: libPQ, master: postgres, unsafe: postgres},
		{name: "wrapper", driver: "postgres", connect: disguised(libPQ), master: postgres, unsafe: postgres},

		{name: "with the setting", driver: "postgres", master: safe, replicas: []string{replica + binaryParameters}},
		{name: "without Pooler", driver: "postgres", master: postgres, direct: true},
		{name: "pgx", driver: "pgx", master: postgres},
		{name: "pgx connector", driver: "postgres", connect: pgx, master: postgres},
		{name: "pgx wrapper", driver: "pgx", connect: disguised(pgx), master: postgres},
		{name: "mysql", driver: "mysql", master: mysql},
	} {
		t.Run(x.name, func(t *testing.T) {
			var out syncBuffer
			cfg := dbrouter.Config{
				DriverName:               x.driver,
				Connector:                x.connect,
				DataSource:               x.master,
				DataSourceReplicas:       x.replicas,
				DataSourceSearchReplicas: x.search,
				Pooler:                   !x.direct,
				Logger:                   slog.New(slog.NewTextHandler(&out, nil)),
			}
			r, ctx := open(t, cfg), timing.Context(t)
			require.Equal(t, x.unsafe != "", strings.Contains(out.String(), libPQWarning))

			require.NoError(t, r.DB().PingContext(ctx))
			require.NoError(t, r.Recycle(ctx))
			require.NoError(t, r.Reconfigure(ctx, cfg))
			if x.unsafe == "" {
				require.NotContains(t, out.String(), libPQWarning)
				return
			}
			require.Equal(t, 1, strings.Count(out.String(), libPQWarning))
			require.Contains(t, out.String(), `sources="[`+dbrouter.Redact(x.unsafe)+`]"`)
			require.Contains(t, x.unsafe, "hunter2")
			require.NotContains(t, out.String(), "hunter2")
		})
	}
}

func TestReconfigureWarnsAboutLibPQ(t *testing.T) {
	t.Parallel()
	var out syncBuffer
	_, dsn := lab.Database(t)
	cfg := dbrouter.Config{
		DriverName: "postgres",
		DataSource: dsn + binaryParameters,
		Pooler:     true,
		Logger:     slog.New(slog.NewTextHandler(&out, nil)),
	}
	r := open(t, cfg)

	cfg.DataSource = dsn
	require.NoError(t, r.Reconfigure(timing.Context(t), cfg))
	require.Contains(t, out.String(), libPQWarning)
}
