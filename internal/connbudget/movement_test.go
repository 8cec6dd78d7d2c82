package connbudget_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jmoiron/sqlx"
	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/internal/connbudget"
)

// A silentDriver imitates a lost host: the test of a connection that leaves the pool gets no response.
type silentDriver struct{ driver.Conn }

func (d silentDriver) Connect(context.Context) (driver.Conn, error) { return d, nil }
func (silentDriver) Driver() driver.Driver                          { return nil }
func (silentDriver) Close() error                                   { return nil }

func (silentDriver) ResetSession(ctx context.Context) error {
	<-ctx.Done()
	return driver.ErrBadConn
}

func TestAwaitMovementOutlastsNoSilentConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db := sqlx.NewDb(sql.OpenDB(silentDriver{}), "postgres")
		defer db.Close()
		db.SetMaxOpenConns(2)
		for range 2 {
			conn, err := db.Conn(t.Context())
			require.NoError(t, err)
			time.AfterFunc(time.Millisecond, func() { conn.Close() })
		}

		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		began := time.Now()
		require.NoError(t, connbudget.AwaitMovement(ctx, db))
		require.Less(t, time.Since(began), 15*time.Second)
		require.Zero(t, db.Stats().InUse)
		time.Sleep(time.Minute) // The pool's monitor ends.
	})
}
