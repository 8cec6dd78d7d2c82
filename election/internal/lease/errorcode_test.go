package lease_test

import (
	"fmt"
	"testing"

	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/election/internal/lease"
)

func TestNoTableGoesByTheErrorNumber(t *testing.T) {
	require.True(t, lease.NoTable(fmt.Errorf("read: %w", &mysql.MySQLError{Number: 1146})))
	require.False(t, lease.NoTable(&mysql.MySQLError{Number: 11460}))
	require.False(t, lease.NoTable(&mysql.MySQLError{Number: 1062, Message: "entry 'no such table'"}))
}
