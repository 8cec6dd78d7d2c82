package servers

import (
	"context"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/jmoiron/sqlx"
	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/internal/connbudget"
	"github.com/nines-go/nines/internal/dialect"
	"github.com/nines-go/nines/internal/lab"
	"github.com/nines-go/nines/internal/timing"
)

// A countedConn adds the bytes that it receives to a total.
type countedConn struct {
	net.Conn
	received *atomic.Int64
}

func (c countedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.received.Add(int64(n))
	return n, err
}

// On a slow link, a probe that received every statement of a peak would time out.
func TestProbeReceivesNoBriefStatementsOfTheProgram(t *testing.T) {
	t.Parallel()
	const sessions, length = 20, 1000
	driver, dsn := lab.Database(t)
	program := sqlx.MustOpen(driver, dsn)
	defer program.Close()
	program.SetMaxIdleConns(sessions)

	ctx, cancel := context.WithCancel(t.Context())
	var running, connected sync.WaitGroup
	defer running.Wait()
	defer cancel()
	connected.Add(sessions)
	for i := range sessions {
		query := fmt.Sprintf(`SELECT %d, pg_sleep(0.2), '%s'`, i, strings.Repeat("x", length))
		running.Go(func() {
			_, _ = program.Exec(query)
			connected.Done()
			for ctx.Err() == nil {
				_, _ = program.Exec(query)
			}
		})
	}
	connected.Wait()

	var received atomic.Int64
	config, err := pgx.ParseConfig(dsn)
	require.NoError(t, err)
	dial := config.DialFunc
	config.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := dial(ctx, network, addr)
		return countedConn{conn, &received}, err
	}
	db := sqlx.NewDb(stdlib.OpenDB(*config), "pgx")
	defer db.Close()
	require.NoError(t, db.Ping())

	// A stall of the machine can make the statements old, so one probe with a short response is enough.
	timing.Eventually(t, func() bool {
		received.Store(0)
		connbudget.Pool{DB: db, Dialect: dialect.Postgres}.SuspectSilence()
		time.Sleep(time.Second)
		n := received.Load()
		return n > 0 && n < sessions*length/4 && db.Stats().InUse == 0
	})
}
