package store

import (
	"errors"
	"testing"

	"github.com/go-sql-driver/mysql"
	"github.com/lib/pq"
	"github.com/stretchr/testify/assert"

	"github.com/nines-go/nines/internal/dialect"
)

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
	} {
		err := (&Store{database: &database{d: c.d}}).markUnknownOutcome(t.Context(), c.err, true)
		assert.ErrorIs(t, err, c.err)
		assert.Equal(t, c.unknown, errors.Is(err, ErrUnknownOutcome), "%#v", c.err)
	}
}
