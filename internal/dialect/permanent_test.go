package dialect_test

import (
	"context"
	"database/sql/driver"
	"errors"
	"fmt"
	"io"
	"testing"

	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/internal/dialect"
)

// pgError imitates the errors of lib/pq and pgx. Importing either here would add it to every user's
// go.sum.
type pgError struct{ state, message string }

func (e pgError) Error() string    { return e.message }
func (e pgError) SQLState() string { return e.state }

func TestPermanent(t *testing.T) {
	check := func(d dialect.Dialect, want bool, errs ...error) {
		t.Helper()
		for _, err := range errs {
			require.Equal(t, want, d.Permanent(fmt.Errorf("wrapped: %w", err)), "%s: %#v", d, err)
		}
	}
	check(dialect.Postgres, true, pgError{state: "42501"}, pgError{state: "28P01"}, pgError{state: "3D000"},
		pgError{state: "0A000"}, pgError{"08P01", "no such database: app"})
	check(dialect.Postgres, false, pgError{state: "57P01"}, pgError{state: "57P03"}, pgError{state: "25006"},
		pgError{state: "53300"}, pgError{state: "40001"}, pgError{state: "55P03"},
		pgError{"08P01", "query_wait_timeout"},
		pgError{"0A000", "cannot use serializable mode in a hot standby"})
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
	denied := pgError{state: "42501"}
	var s dialect.Streak
	for _, err := range []error{denied, denied, io.EOF, denied, nil, denied, denied} {
		require.False(t, s.Hopeless(dialect.Postgres, err))
	}
	require.True(t, s.Hopeless(dialect.Postgres, denied))
}
