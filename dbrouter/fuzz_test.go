package dbrouter

import (
	"net/url"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/internal/dialect"
)

func FuzzDataSource(f *testing.F) {
	f.Add("secret", uint8(0))
	f.Add(`a' host=b \`, uint8(1))
	f.Add("a@b/c?d,e", uint8(2))
	f.Add("secret", uint8(3))
	f.Fuzz(func(t *testing.T, password string, spacing uint8) {
		if strings.Contains(password, "@tcp(") {
			return // this text is how a data source for MySQL is recognized
		}
		space := []string{" ", "\t", "\n", "\r\n"}[spacing%4]
		quoted := "'" + strings.NewReplacer(`\`, `\\`, `'`, `\'`).Replace(password) + "'"
		pairs := strings.Join([]string{"host=db", "password=" + quoted, "port=7", "dbname=app"}, space)
		require.Equal(t, password, keyValues(pairs)["password"])
		for _, dsn := range []string{
			pairs,
			"postgres://" + url.UserPassword("app", password).String() + "@db:7/app",
			"postgres://db/app?port=7&password=" + url.QueryEscape(password),
			"app:" + password + "@tcp(db:7)/app",
		} {
			require.Equal(t, []string{"db:7"}, hostsOf(dsn), "%q", dsn)
		}
		for _, d := range []dialect.Dialect{dialect.Postgres, dialect.MySQL, dialect.SQLite} {
			if dsn := password; unfit(d, dsn) == "" && dsn != "" {
				require.NotEmpty(t, endpoint(d, dsn))
			}
		}
	})
}
