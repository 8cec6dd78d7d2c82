package store

import (
	"errors"
	"testing"

	"github.com/go-sql-driver/mysql"
	"github.com/lib/pq"
	"github.com/stretchr/testify/assert"

	"github.com/nines-go/nines/internal/db/dialect"
)

// safeToRetry imitates an unexported error of pgx.
type safeToRetry string

func (e safeToRetry) Error() string   { return string(e) }
func (safeToRetry) SafeToRetry() bool { return true }

func TestEndedSessionIsAnUnknownOutcome(t *testing.T) {
	for _, c := range []struct {
		d       dialect.Dialect
		err     error
		unknown bool
	}{
		{dialect.Postgres, &pq.Error{Code: "57P01"}, true},
		{dialect.Postgres, &pq.Error{Code: "57P02"}, true},
		{dialect.Postgres, &pq.Error{Code: "08P01"}, true},
		{dialect.Postgres, &pq.Error{Code: "57P03"}, false},
		{dialect.Postgres, &pq.Error{Code: "25006"}, false},
		{dialect.MySQL, &mysql.MySQLError{Number: 1053}, true},
		{dialect.MySQL, &mysql.MySQLError{Number: 1927}, true},
		{dialect.MySQL, &mysql.MySQLError{Number: 2006}, true},
		{dialect.MySQL, &mysql.MySQLError{Number: 2013}, true},
		{dialect.MySQL, &mysql.MySQLError{Number: 1290}, false},
		{dialect.MySQL, &mysql.MySQLError{Number: 1047}, true},
		{dialect.MySQL, &mysql.MySQLError{Number: 3032}, true},
		{dialect.MySQL, &mysql.MySQLError{Number: 9001}, true},
		{dialect.MySQL, &mysql.MySQLError{Number: 9002}, true},
		{dialect.MySQL, &mysql.MySQLError{Number: 4031}, false},
		{dialect.Postgres, &pq.Error{Code: "57P04"}, true},
		{dialect.Postgres, &pq.Error{Code: "57P05"}, false},
		{dialect.Postgres, &pq.Error{Code: "25P03"}, false},
		{dialect.Postgres, &pq.Error{Code: "08P01", Message: "query_wait_timeout"}, false},
		{dialect.Postgres, &pq.Error{Code: "08P01", Message: "server login has been failing"}, false},
		{dialect.Postgres, &pq.Error{Code: "08P01", Routine: "exec_bind_message"}, false},
		{dialect.Postgres, &pq.Error{Code: "08006", Routine: "exec_stmt_raise"}, false},
		{dialect.Postgres, safeToRetry("conn busy"), false},
		{dialect.Postgres, safeToRetry("conn closed"), false},
		{dialect.Postgres, errors.New("conn closed"), true}, // imitates pgconn.ErrConnClosed
	} {
		err := (&Store{database: &database{d: c.d}}).markUnknownOutcome(t.Context(), c.err, false)
		assert.ErrorIs(t, err, c.err)
		assert.Equal(t, c.unknown, errors.Is(err, ErrUnknownOutcome), "%#v", c.err)
	}
}
