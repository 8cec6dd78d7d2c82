package dbrouter_test

import (
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/dbrouter"
	"github.com/nines-go/nines/internal/lab"
	"github.com/nines-go/nines/internal/timing"
)

// openBehindPooler returns a router whose replica has a PgBouncer, and a function that changes a
// setting of that pooler.
func openBehindPooler(t *testing.T, s *setup, c *lab.PostgresCluster) (*dbrouter.Router, func(setting string)) {
	b := lab.PgBouncer(t, c)
	admin := dbrouter.Direct("postgres", strings.Replace(b.DSN(0), "app0", "pgbouncer", 1))
	t.Cleanup(func() { admin.Close() })
	cfg := s.quick(s.DSN(0), b.DSN(1)+" default_query_exec_mode=exec")
	cfg.Pooler, cfg.QueryTimeout = true, timing.Timeout
	return open(t, cfg), func(setting string) { admin.MustExec("SET " + setting) }
}

func testPoolerRefusesLogins(t *testing.T, s *setup, c *lab.PostgresCluster) {
	r, set := openBehindPooler(t, s, c)
	ctx := timing.Context(t)
	tx := must(r.Replica().DB().BeginTx(ctx, nil))
	defer tx.Rollback()
	set("max_client_conn = 1")
	require.Equal(t, 0, must(s.serves(ctx, r.Replica())), "the refused read moves to the master")
	require.True(t, r.Stats().Sources[1].Healthy)
	require.NoError(t, tx.Commit())
	require.Equal(t, 1, must(s.serves(ctx, r.Replica())))
}

// The program's own work takes all of the pooler's connections, so that probes time out.
func testPoolerQueuesProbes(t *testing.T, s *setup, c *lab.PostgresCluster) {
	r, set := openBehindPooler(t, s, c)
	ctx := timing.Context(t)
	tx := must(r.Replica().DB().BeginTx(ctx, nil))
	defer tx.Rollback()
	r.RestoreTimeouts(t, 1)
	set("default_pool_size = 1")
	var readers sync.WaitGroup
	for _, read := range []func() (int, error){
		func() (int, error) { return s.serves(ctx, r.Replica()) },
		func() (port int, err error) {
			err = r.Replica().DB().QueryRowContext(ctx, "SELECT "+s.port).Scan(&port)
			return s.at(port), err
		},
	} {
		readers.Go(func() { // The read that waits in the pooler's queue moves to the master.
			server, err := read()
			for err == nil && server == 1 {
				server, err = read()
			}
			assert.NoError(t, err)
		})
	}
	readers.Wait()
	require.NoError(t, tx.QueryRowContext(ctx, "SELECT 1").Scan(new(int)))
	require.NoError(t, tx.Commit())
}
