package dialect_test

import (
	"context"
	"database/sql/driver"
	"errors"
	"fmt"
	"io"
	"testing"

	"github.com/go-sql-driver/mysql"
	"github.com/lib/pq"
	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/internal/dialect"
)

func TestPermanent(t *testing.T) {
	check := func(d dialect.Dialect, want bool, errs ...error) {
		t.Helper()
		for _, err := range errs {
			require.Equal(t, want, d.Permanent(fmt.Errorf("wrapped: %w", err)), "%s: %#v", d, err)
		}
	}
	check(dialect.Postgres, true, &pq.Error{Code: "42501"}, &pq.Error{Code: "28P01"}, &pq.Error{Code: "3D000"},
		&pq.Error{Code: "0A000"}, &pq.Error{Code: "08P01", Message: "no such database: app"})
	check(dialect.Postgres, false, &pq.Error{Code: "57P01"}, &pq.Error{Code: "57P03"}, &pq.Error{Code: "25006"},
		&pq.Error{Code: "53300"}, &pq.Error{Code: "40001"}, &pq.Error{Code: "55P03"},
		&pq.Error{Code: "08P01", Message: "query_wait_timeout"},
		&pq.Error{Code: "0A000", Message: "cannot use serializable mode in a hot standby"})
	for number, want := range map[uint16]bool{
		1045: true, 1049: true, 1142: true, 1064: true,
		1040: false, 1047: false, 1053: false, 1205: false, 1213: false, 1290: false,
	} {
		check(dialect.MySQL, want, &mysql.MySQLError{Number: number})
	}
	for _, d := range []dialect.Dialect{dialect.Postgres, dialect.MySQL, dialect.SQLite} {
		check(d, false, io.EOF, driver.ErrBadConn, context.DeadlineExceeded, errors.New("unknown"))
	}
}

func TestStreakNeedsThreePermanentErrorsInARow(t *testing.T) {
	denied := &pq.Error{Code: "42501"}
	var s dialect.Streak
	for _, err := range []error{denied, denied, io.EOF, denied, nil, denied, denied} {
		require.False(t, s.Hopeless(dialect.Postgres, err))
	}
	require.True(t, s.Hopeless(dialect.Postgres, denied))
}
