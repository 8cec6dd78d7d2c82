package failover

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/dbrouter"
	"github.com/nines-go/nines/internal/lab"
	"github.com/nines-go/nines/internal/timing"
)

// A pooler keeps a connection to a lost server for as long as its client stays. If such clients
// have the whole pool, not even a probe reaches the server's new address.
func TestAbandonedCallsLeaveThePooler(t *testing.T) {
	const conns = 3
	eachPostgresDriver(t, func(t *testing.T, driver, settings string) {
		p := startRemotePooler(t, lab.Postgres(t, 1), fmt.Sprint("default_pool_size = ", conns))
		r := openUnstretched(t, dbrouter.Config{DriverName: driver, Pooler: true, DataSource: p.dsn("app0") + settings})
		ctx := timing.Context(t)

		var statements []func(context.Context)
		for range conns {
			tx, err := r.DB().BeginTx(ctx, nil)
			require.NoError(t, err)
			statements = append(statements, func(ctx context.Context) {
				_, err := tx.ExecContext(ctx, "SELECT 1")
				require.Error(t, err)
				_ = tx.Rollback()
			})
		}

		p.fabric.Drop(fmt.Sprint("tcp dport ", p.ports[0]))
		for _, send := range statements {
			short, cancel := context.WithTimeout(ctx, 200*time.Millisecond)
			send(short)
			cancel()
		}
		awaitHealth(t, r, 0, false)

		p.move(0)
		awaitHealth(t, r, 0, true)
		for range conns {
			timing.EventuallySucceeds(t, func() error {
				_, err := r.DB().BeginTx(ctx, nil)
				return err
			})
		}
		require.Zero(t, r.Stats().Sources[0].Frozen)
	})
}
