package statements

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/internal/db/connbudget"
	"github.com/nines-go/nines/internal/db/dialect"
	"github.com/nines-go/nines/internal/testrig/lab"
	"github.com/nines-go/nines/internal/testrig/timing"
)

const selectItem = `SELECT v FROM items WHERE id=$1`

func (s session) createItems() {
	s.exec(`CREATE TABLE items (id int PRIMARY KEY, v int)`)
	s.exec(`INSERT INTO items VALUES (1, 7)`)
}

// runs lists how often the session has run each of its prepared statements that has a text.
func (s session) runs(query string) string {
	return s.ask(s.t.Context(), `SELECT coalesce(string_agg((generic_plans+custom_plans)::text, ' '), '')
		FROM pg_prepared_statements WHERE statement=$1`, query)
}

func TestPostgresKeepsOnlyTheMarkedStatement(t *testing.T) {
	t.Parallel()
	onSessions(t, lab.Database, func(t *testing.T, s session) {
		s.createItems()
		const programs = `SELECT id FROM items WHERE v=$1`
		for range 3 {
			require.Equal(t, "7", s.kept(selectItem, 1))
			s.ask(connbudget.Keep(t.Context(), selectItem), programs, 7) // as a wrapper of the program might
		}
		require.Equal(t, "3", s.runs(selectItem))
		require.Empty(t, s.runs(programs))

		s.overfill(selectItem, `$1`)
		require.Equal(t, "63", s.runs(selectItem))
		require.Equal(t, "48", s.ask(t.Context(), `SELECT count(*) FROM pg_prepared_statements`))
	})
}

func TestStaleStatementFailsNoCall(t *testing.T) {
	t.Parallel()
	changes := []struct {
		sql string
		id  any
	}{
		{`DISCARD ALL`, 1},
		{`DEALLOCATE ALL`, 1},
		{`ALTER TABLE items ALTER v TYPE bigint`, 1},
		{`ALTER TABLE items ALTER id TYPE bigint USING 1e10`, int64(1e10)},
		{`ALTER TABLE items ALTER id TYPE text USING '1'`, "1"},
	}

	onSessions(t, lab.Database, func(t *testing.T, s session) {
		for _, change := range changes {
			for _, begin := range []string{`SELECT 'no transaction'`, `BEGIN`} {
				s.createItems()
				s.kept(selectItem, 1)
				s.kept(selectItem, 1)
				require.NotEmpty(t, s.runs(selectItem))

				s.exec(change.sql)
				s.exec(begin)
				require.Equal(t, "7", s.kept(selectItem, change.id), change.sql)
				s.exec(`COMMIT`)
				s.exec(`DROP TABLE items`)
			}
		}
	})
}

func TestKeptStatementReportsItsOwnErrorsAndWritesOnce(t *testing.T) {
	t.Parallel()
	onSessions(t, lab.Database, func(t *testing.T, s session) {
		s.createItems()
		const divide = `UPDATE items SET v=v+10/$1 RETURNING v`
		require.Equal(t, "12", s.kept(divide, 2))

		_, err := s.ExecContext(connbudget.Keep(t.Context(), divide), divide, 0)
		require.Equal(t, "22012", dialect.State(err))

		require.Equal(t, "17", s.kept(divide, 2))
		s.exec(`DEALLOCATE ALL`)
		require.Equal(t, "22", s.kept(divide, 2))
	})
}

func TestKeptStatementEndsWithItsContext(t *testing.T) {
	t.Parallel()
	onSessions(t, lab.Database, func(t *testing.T, s session) {
		const sleep = `SELECT 1 FROM pg_sleep($1)`
		s.kept(sleep, 0)

		ctx, cancel := context.WithTimeout(connbudget.Keep(t.Context(), sleep), 100*time.Millisecond)
		defer cancel()
		_, err := s.ExecContext(ctx, sleep, 3600)
		require.Error(t, err)
	})
}

// The session of a login that has outlasted its caller is older than the call that gets it. Behind
// a pooler, a session is older than its login too.
func TestLateLoginIsNotTakenForAPooler(t *testing.T) {
	t.Parallel()
	dsn := lab.Postgres(t, 0).DSN(0) + " connect_timeout=60 options='-c post_auth_delay=1'"
	for name, open := range pools {
		for login, pause := range map[string]time.Duration{"running": 0, "finished": time.Second} {
			t.Run(name+", "+login, func(t *testing.T) {
				t.Parallel()
				db := open(t, "postgres", dsn)

				// Each session keeps its connection, so one of the calls needs a login.
				timing.Eventually(t, func() bool {
					ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
					defer cancel()
					conn, err := db.Conn(ctx)
					if err != nil {
						return true
					}
					t.Cleanup(func() { conn.Close() })
					return conn.PingContext(ctx) != nil // Only now does a router take a connection.
				})
				time.Sleep(pause)

				s := newSession(t, db)
				s.kept(`SELECT 0+$1`, 1)
				s.kept(`SELECT 0+$1`, 1)
				require.Equal(t, "2", s.runs(`SELECT 0+$1`))
			})
		}
	}
}

// The options hide a session pooler from the Detector. It could change its mode at any time.
func TestNothingIsKeptBehindAPooler(t *testing.T) {
	t.Parallel()
	server := lab.Postgres(t, 0)
	for _, options := range []string{"pool_size=1", "pool_mode=session client_encoding=UTF8 datestyle=ISO"} {
		dsn := lab.PgBouncerWithOptions(t, server, options).DSN(0)
		for name, open := range pools {
			t.Run(name+", "+options, func(t *testing.T) {
				s := newSession(t, open(t, "postgres", dsn))
				for i := range 3 {
					require.Equal(t, fmt.Sprint(i), s.kept(`SELECT 0+$1`, i))
				}
				require.Equal(t, "0", s.ask(timing.Context(t), `SELECT count(*) FROM pg_prepared_statements`))
			})
		}
	}
}
