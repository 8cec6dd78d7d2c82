package ha_test

import (
	"context"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/dbrouter"
	"github.com/nines-go/nines/ha"
)

// Every host and port in these data sources is the test's listener, as is the drivers' default.
func TestMistypedDataSourceReachesNothing(t *testing.T) {
	const password = "Kq7Zr2vW"
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer listener.Close()

	host, port, _ := net.SplitHostPort(listener.Addr().String())
	t.Setenv("PGHOST", host)
	t.Setenv("PGPORT", port)
	t.Chdir(t.TempDir())
	fill := strings.NewReplacer("<pw>", password, "<addr>", listener.Addr().String(), "<host>", host, "<port>", port)

	postgres := []string{
		"postgres://app:<pw>@<addr>/app",
		"postgresql://app:<pw>@<addr>/app?sslmode=disable",
		"postgres://<addr>/app?user=app&password=<pw>",
	}
	mistyped := map[string][]string{
		"pgx postgres": append(withSurroundings(postgres...),
			"jdbc:postgresql://<addr>/app?user=app&password=<pw>",
			"POSTGRES://app:<pw>@<addr>/app?sslmode=disable",
			"postgress://app:<pw>@<addr>/app?sslmode=disable",
			"postgresql+asyncpg://app:<pw>@<addr>/app?sslmode=disable",
			"postgres:/app:<pw>@<addr>/app?sslmode=disable",
			"postgres//app:<pw>@<addr>/app?sslmode=disable",
			"app:<pw>@<addr>/app?sslmode=disable",
			"psql 'postgres://app:<pw>@<addr>/app?sslmode=disable'",
			"postgres://app:%<pw>@<addr>/app",
			"postgres://app:<pw>@<addr>/app\n",
			"primary=postgres://app:<pw>@<addr>/app",
			"dbname=postgres://app:<pw>@<addr>/app",
			"sslmode=disable postgres://app:<pw>@<addr>/app?connect_timeout=5",
			`"host=<host> password=<pw>"`,
			"DATABASE_URL=host=<host> password=<pw>",
			`main_store="host=<host> password=<pw>"`,
			"hots=<host> password=<pw>",
			"Host=<host>;Port=<port>;Password=<pw>",
			"PGHOST=<host> PGPASSWORD=<pw>",
			"db_host=<host> db_password=<pw>",
		),
		"mysql": append(withSurroundings("app:<pw>@tcp(<addr>)/app", "mysql://app:<pw>@tcp(<addr>)/app?timeout=1s"),
			"jdbc:mysql://app:<pw>@tcp(<addr>)/app",
			"app:<pw>@tcp(<addr>)/app\r\n",
		),
		"sqlite": append(withSurroundings("app.db", "file:app.db?_txlock=immediate"),
			"jdbc:sqlite:app.db",
			"sqlite:app.db",
			"app.db\n",
		),
	}

	for drivers, sources := range mistyped {
		for driver := range strings.FieldsSeq(drivers) {
			for _, source := range sources {
				dsn := fill.Replace(source)
				ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond) // A refusal ignores it.
				_, connectErr := ha.Connect(ctx, driver, dsn, "test", nil)
				_, routerErr := dbrouter.Open(ctx, dbrouter.Config{DriverName: driver, DataSource: dsn})
				cancel()

				assert.ErrorContains(t, connectErr, "connect: the data source ", "%s %q", driver, source)
				assert.Regexp(t, `DataSource ".*" (is|has|starts|ends|names) `, routerErr, "%s %q", driver, source)
				for _, err := range []error{connectErr, routerErr} {
					require.Error(t, err)
					assert.NotContains(t, err.Error(), password, "%s %q", driver, source)
				}
			}
		}
	}

	// The listener's queue is in order, so any dial of a driver would precede this one.
	own, err := net.Dial("tcp", listener.Addr().String())
	require.NoError(t, err)
	defer own.Close()
	first, err := listener.Accept()
	require.NoError(t, err)
	defer first.Close()
	require.Equal(t, own.LocalAddr().String(), first.RemoteAddr().String(), "a driver has dialed")

	files, err := os.ReadDir(".")
	require.NoError(t, err)
	require.Empty(t, files)
}

// withSurroundings returns each data source with the text that gets copied along with one.
func withSurroundings(sources ...string) (mistyped []string) {
	for _, source := range sources {
		for _, form := range []string{
			" *", "\t*", "\n*", "\ufeff*", "\u00a0*", "\u200b*", `"*"`, "'*'", "`*`", "“*”",
			"DATABASE_URL=*", `DATABASE_URL="*"`, "export DB=*", "dsn=*",
		} {
			mistyped = append(mistyped, strings.Replace(form, "*", source, 1))
		}
	}
	return mistyped
}
