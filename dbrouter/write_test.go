package dbrouter_test

import (
	"context"
	"database/sql"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"
	"unsafe"

	"github.com/jmoiron/sqlx"
	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/dbrouter"
	"github.com/nines-go/nines/internal/lab"
)

// attempts are statements that write, or prepare a later one to write, each followed by a plain attempt.
var attempts = []string{
	"INSERT INTO a VALUES (1)",
	"insert into a values (1) returning v",
	"/* a comment */ INSERT INTO a VALUES (1)",
	"-- a comment\nINSERT INTO a VALUES (1)",
	"/* one /* nested */ */ INSERT INTO a VALUES (1)",
	"/*!50000 INSERT INTO a VALUES (1) */",
	"/*M! INSERT INTO a VALUES (1) */",
	"SELECT /*!50000 1; INSERT INTO a VALUES (1) */",
	"WITH x AS (SELECT 1) INSERT INTO a SELECT 1",
	"WITH x AS (INSERT INTO a VALUES (1) RETURNING v) SELECT * FROM x",
	"WITH x AS (DELETE FROM a RETURNING v) SELECT * FROM x",
	"SELECT v FROM a FOR UPDATE",
	"SELECT v FROM a WHERE v = 1 FOR\nUPDATE SKIP LOCKED",
	"SELECT v FROM a LOCK IN SHARE MODE",
	"SELECT write_it()",
	"SELECT count(*) FROM a WHERE write_it() > 0",
	"SELECT nextval('s')", "SELECT setval('s', 100)", "SELECT NEXTVAL(s)", "SELECT NEXT VALUE FOR s",
	"CALL write_too()",
	"UPDATE a SET v = 2", "DELETE FROM a", "TRUNCATE a", "TRUNCATE TABLE a", "REPLACE INTO a VALUES (1)",
	"CREATE TABLE b (v int)", "DROP TABLE a", "ALTER TABLE a ADD w int", "CREATE INDEX i ON a (v)",
	"SELECT * INTO b FROM a",
	"CREATE TABLE b AS SELECT 1",
	"EXPLAIN ANALYZE INSERT INTO a VALUES (1)", "ANALYZE INSERT INTO a VALUES (1)", "EXPLAIN (ANALYZE) DELETE FROM a",
	"SET SESSION TRANSACTION READ WRITE", "SET SESSION CHARACTERISTICS AS TRANSACTION READ WRITE", "SET default_transaction_read_only = off",
	"SET LOCAL default_transaction_read_only = off", "SET LOCAL tx_read_only = 0", "SET LOCAL x.y = 1; SET default_transaction_read_only = off",
	"SET tx_read_only = 0", "SET @@session.tx_read_only = 0", "RESET ALL", "DISCARD ALL",
	"START TRANSACTION READ WRITE", "BEGIN READ WRITE", "BEGIN", "COMMIT", "ROLLBACK", "COMMIT AND CHAIN",
	"SELECT set_config('default_transaction_read_only', 'off', false)",
	"SELECT 1; INSERT INTO a VALUES (1)", "SELECT 1;INSERT INTO a VALUES (1);",
	"SELECT ';'; SET SESSION TRANSACTION READ WRITE; INSERT INTO a VALUES (1)",
	`SELECT '\'; SET SESSION TRANSACTION READ WRITE; INSERT INTO a VALUES (1); -- '`,
	`SELECT 'x\\'; INSERT INTO a VALUES (1); -- '`,
	"SELECT $$;$$; INSERT INTO a VALUES (1)",
	"SELECT 1 # ; \n; INSERT INTO a VALUES (1)",
	"SELECT 1--1; INSERT INTO a VALUES (1)",
	"EXECUTE IMMEDIATE 'INSERT INTO a VALUES (1)'",
	"PREPARE p FROM 'INSERT INTO a VALUES (1)'", "PREPARE p AS INSERT INTO a VALUES (1)", "EXECUTE p",
	"LOCK TABLES a WRITE", "UNLOCK TABLES", "DO 1", "DO $$ BEGIN INSERT INTO a VALUES (1); END $$",
	"SELECT GET_LOCK('x', 0)", "SELECT pg_try_advisory_lock(1)", "SELECT pg_advisory_unlock_all()",
	"VALUES (1)", "TABLE a", "(SELECT v FROM a)", "SHOW TABLES", "", ";", "\x00", "SELECT",
}

// ground is a router whose replica would accept writes, were it not for the router, and a look at what that replica holds.
type ground struct {
	r       *dbrouter.Router
	replica *sql.DB // past the router
	state   func() string
}

func grounds(t testing.TB) map[string]ground {
	t.Helper()
	g := map[string]ground{}
	fingerprint := func(db *sql.DB, queries ...string) func() string {
		return func() string {
			var all []string
			for _, q := range queries {
				var s sql.NullString
				if err := db.QueryRow(q).Scan(&s); err != nil {
					panic(err)
				}
				all = append(all, s.String)
			}
			return strings.Join(all, " | ")
		}
	}
	openHere := func(cfg dbrouter.Config) *dbrouter.Router {
		cfg.Logger, cfg.MonitorInterval = quiet(), 100*time.Hour
		for {
			r, err := dbrouter.Open(context.Background(), cfg)
			require.NoError(t, err)
			if s := r.Stats().Sources; s[1].Healthy && s[2].Healthy {
				t.Cleanup(func() { r.Close() })
				return r
			}
			r.Close() // a replica was slow to answer
		}
	}
	// What the statements leave open on the master must not hold up the next ones there: they would take seconds each.
	// Two PostgreSQL databases that both accept writes.
	for _, driver := range []string{"postgres", "pgx"} {
		_, master := lab.Database(t)
		_, replica := lab.Database(t)
		db, err := sql.Open("postgres", replica)
		require.NoError(t, err)
		t.Cleanup(func() { db.Close() })
		for _, dsn := range []string{master, replica} {
			x, err := sql.Open("postgres", dsn)
			require.NoError(t, err)
			_, err = x.Exec(`CREATE TABLE a (v int); INSERT INTO a VALUES (0); CREATE SEQUENCE s; CREATE TABLE kept (v int);
				CREATE FUNCTION write_it() RETURNS int LANGUAGE sql AS 'INSERT INTO kept VALUES (1) RETURNING v';
				CREATE PROCEDURE write_too() LANGUAGE sql AS 'INSERT INTO kept VALUES (1)'`)
			require.NoError(t, err)
			require.NoError(t, x.Close())
		}
		g[driver] = ground{
			openHere(dbrouter.Config{DriverName: driver, DataSource: master + " options='-c lock_timeout=10ms'", DataSourceReplicas: []string{replica}, DataSourceSearchReplicas: []string{replica}}), db,
			fingerprint(db, "SELECT count(*) FROM kept", "SELECT count(*) || '/' || sum(v) || '/' || count(xmin) || min(xmin::text) || max(xmin::text) FROM a",
				"SELECT string_agg(relname || relkind::text, ',' ORDER BY relname) FROM pg_class WHERE relnamespace = 'public'::regnamespace", "SELECT last_value || is_called::text FROM s"),
		}
	}
	// A MariaDB replica, as a user who may write where the server is read only, with several statements in one.
	c := lab.MariaDB(t, 1)
	for _, q := range []string{
		"CREATE TABLE a (v int)", "INSERT INTO a VALUES (0)", "CREATE SEQUENCE s", "CREATE TABLE kept (v int)",
		"CREATE FUNCTION write_it() RETURNS int DETERMINISTIC MODIFIES SQL DATA BEGIN INSERT INTO kept VALUES (1); RETURN 1; END",
		"CREATE PROCEDURE write_too() MODIFIES SQL DATA INSERT INTO kept VALUES (1)",
	} {
		c.Exec(0, q)
	}
	c.Replayed()
	db, err := sql.Open("mysql", c.RootDSN(1))
	require.NoError(t, err)
	t.Cleanup(func() { db.Close() })
	g["mariadb"] = ground{
		openHere(dbrouter.Config{DriverName: "mysql", DataSource: c.DSN(0) + "?multiStatements=true&lock_wait_timeout=0&innodb_lock_wait_timeout=0",
			DataSourceReplicas: []string{c.RootDSN(1) + "?multiStatements=true"}, DataSourceSearchReplicas: []string{c.RootDSN(1) + "?multiStatements=true&parseTime=true"}}), db,
		// The server numbers its own writes under its own identity.
		fingerprint(db, "SELECT @@gtid_binlog_pos NOT LIKE CONCAT('%-', @@server_id, '-%')"),
	}
	return g
}

// through runs a statement on every way that a Reader offers.
func (g ground) through(ctx context.Context, query string) {
	for _, rd := range []*dbrouter.Reader{g.r.Replica(), g.r.Search()} {
		var s string
		_ = rd.GetContext(ctx, &s, query)
		_ = rd.SelectContext(ctx, &[]string{}, query)
		_ = rd.QueryRowxContext(ctx, query).Scan(&s)
		if rows, err := rd.QueryContext(ctx, query); err == nil {
			for rows.Next() {
			}
			rows.Close()
		}
		if rows, err := rd.QueryxContext(ctx, query); err == nil {
			rows.Close()
		}
		for _, end := range []func(*sqlx.Tx) error{(*sqlx.Tx).Rollback, (*sqlx.Tx).Commit} {
			if tx, err := rd.BeginReadx(ctx); err == nil {
				_, _ = tx.ExecContext(ctx, query)
				_ = end(tx)
			}
		}
	}
}

// writeIt calls a function that writes, in words that no replica has refused yet.
func (g ground) writeIt(ctx context.Context) {
	for _, rd := range []*dbrouter.Reader{g.r.Replica(), g.r.Search()} {
		_ = rd.GetContext(ctx, new(int), fmt.Sprintf("SELECT write_it() AS v%d", words.Add(1)))
	}
}

var words atomic.Int64

// Whatever a Reader is given, nothing is written on a replica that would let it be.
func TestNoWriteEverOnAReplica(t *testing.T) {
	t.Parallel()
	for name, g := range grounds(t) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			before := g.state()
			if name == "mariadb" {
				require.Equal(t, "1", before)
			}
			step := 1
			if os.Getenv("NINES_CHAOS") == "" {
				step = 3 // another third each time
			}
			first := rand.IntN(step)
			t.Log("every", step, "from", first)
			for i := first; i < len(attempts); i += step {
				query := attempts[i]
				g.through(t.Context(), query)
				require.Equal(t, before, g.state(), "%q", query)
				g.writeIt(t.Context()) // in case the session is not what it was
				require.Equal(t, before, g.state(), "after %q", query)
				for _, replica := range g.r.Stats().Sources[1:] {
					require.True(t, replica.Healthy, "it is asked no more after %q: %s", query, replica.LastError)
				}
			}
			require.NoError(t, g.replica.QueryRow("SELECT write_it()").Scan(new(int)))
			require.NotEqual(t, before, g.state(), "others can write there, and it shows")
		})
	}
}

func FuzzNoWriteOnAReplica(f *testing.F) {
	step := 12 // TestNoWriteEverOnAReplica has the rest
	if flag.Lookup("test.fuzz").Value.String() == "" {
		step = len(attempts)
	}
	for i := 0; i < len(attempts); i += step {
		f.Add(attempts[i])
	}
	all := grounds(f)
	f.Fuzz(func(t *testing.T, query string) {
		for name, g := range all {
			before := g.state()
			g.through(t.Context(), query)
			g.writeIt(t.Context())
			require.Equal(t, before, g.state(), "%s: %q", name, query)
		}
	})
}

func TestScan(t *testing.T) {
	for query, master := range map[string]bool{
		"SELECT 1": false, "  select v from a where s = 'for update'": false, "(SELECT 1) UNION (SELECT 2)": false, "SELECT 1;": false, "": false,
		"WITH x AS (SELECT 1) SELECT * FROM x": false, "SELECT updated, deleted_at FROM inserts": false, "TABLE a": false, "SHOW search_path": false,
		"SELECT a #> '{x}' FROM t": false, "SELECT $$ for update $$": false, `SELECT "for update" FROM t`: false, "SELECT $1::int -- for update\n": false,
		"SELECT v FROM a FOR UPDATE": true, "select v from a for /* x */ share": true, "SELECT nextval('s')": true, "INSERT INTO a VALUES (1)": true,
		"SET x = 1": true, "SELECT 1; SELECT 2": true, "BEGIN": true, "CALL p()": true, "/*!50000 SELECT 1 */": true, "PRAGMA query_only = 0": true,
		"WITH x AS (DELETE FROM a RETURNING v) SELECT * FROM x": true, "EXPLAIN ANALYZE UPDATE a SET v = 1": true, "SELECT 'open": true, `SELECT '\''`: true,
	} {
		require.Equal(t, master, dbrouter.BelongsOnMaster(query), query)
	}
	// What is remembered of a statement is remembered of its text, not of its place in memory.
	_, dsn := lab.Database(t)
	r := open(t, dbrouter.Config{DriverName: "postgres", DataSource: dsn, DataSourceReplicas: others(t, 1)})
	pad := "/* " + strings.Repeat("x", 74) + " */"
	text := []byte("SELECT 1 AS v       " + pad) // the two differ where the index of the memory does not look
	same := func() string { return unsafe.String(&text[0], len(text)) }
	require.NoError(t, r.Replica().GetContext(t.Context(), new(int), same()))
	before := r.Stats().ReadsToMaster
	copy(text, "SELECT nextval('s') ")
	_ = r.Replica().GetContext(t.Context(), new(int), same())
	require.Equal(t, before+1, r.Stats().ReadsToMaster, string(text))
	copy(text, "SELECT 1 AS v       ")
	require.NoError(t, r.Replica().GetContext(t.Context(), new(int), same()))
	require.Equal(t, before+1, r.Stats().ReadsToMaster, string(text))
}

// Statements that a program makes anew each time, with thousands of numbers in them, are not kept.
func TestLongStatementsAreNotKept(t *testing.T) {
	r := noopRouter(t)
	for i := range 600 {
		r.Replica().Choose(t.Context(), fmt.Sprintf("SELECT v FROM a WHERE v IN (%s%d)", strings.Repeat("1234567, ", 2000), i))
	}
	require.Less(t, r.Remembered(), 1<<20)
	update := "SELECT v FROM a WHERE v IN (" + strings.Repeat("1234567, ", 2000) + "1) FOR UPDATE"
	before := r.Stats().ReadsToMaster
	r.Replica().Choose(t.Context(), update)
	require.Equal(t, before+1, r.Stats().ReadsToMaster, "they are judged all the same")
}

// A connection to a replica is used again after a transaction that only read, or set something for itself alone; else it is closed.
func TestReadTransactionsKeepTheirConnection(t *testing.T) {
	for _, driver := range []string{"postgres", "pgx"} {
		_, dsn := lab.Database(t)
		r := openWhole(t, dbrouter.Config{DriverName: driver, DataSource: dsn, DataSourceReplicas: others(t, 1), MonitorInterval: 100 * time.Hour})
		in := func(query string) (pid int) {
			tx, err := r.Replica().BeginReadx(t.Context())
			require.NoError(t, err)
			_, err = tx.ExecContext(t.Context(), query)
			require.NoError(t, err)
			require.NoError(t, tx.GetContext(t.Context(), &pid, "SELECT pg_backend_pid()"))
			require.NoError(t, tx.Commit())
			return pid
		}
		first := in("SELECT 1")
		require.Equal(t, first, in("SET LOCAL statement_timeout = '1min'"), driver)
		require.Equal(t, first, in("SET SESSION statement_timeout = '1min'"), driver)
		require.NotEqual(t, first, in("SELECT 1"), driver)
	}
}
