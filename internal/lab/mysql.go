package lab

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/go-sql-driver/mysql"
	"golang.org/x/sync/errgroup"
)

// MySQLCluster is a primary (0) and the replicas that follow it by GTID (1…). Its methods fail the test when the server does not do as told.
// They may be called from several goroutines, but not for one server at once.
type MySQLCluster struct {
	t      testing.TB
	dir    string
	engine *mysqlEngine
	nodes  []*mysqld
}

// MariaDB starts a primary and n replicas that follow it, and returns when all of them have applied what it wrote. They hold one empty
// database, "app", and the user "app" who may do everything in it, and may not write where the server is read only.
func MariaDB(t testing.TB, replicas int) *MySQLCluster {
	t.Helper()
	return mariadb.cluster(t, replicas)
}

// MySQL8Cluster is like MariaDB, on MySQL 8.4.
func MySQL8Cluster(t testing.TB, replicas int) *MySQLCluster {
	t.Helper()
	return mysql8.cluster(t, replicas)
}

// MySQL9Cluster is like MariaDB, on MySQL 9.
func MySQL9Cluster(t testing.TB, replicas int) *MySQLCluster {
	t.Helper()
	return mysql9.cluster(t, replicas)
}

func (e *mysqlEngine) cluster(t testing.TB, replicas int) *MySQLCluster {
	t.Helper()
	e.need(t)
	c := &MySQLCluster{t: t, engine: e}
	t.Cleanup(func() {
		for _, n := range c.nodes {
			n.kill()
		}
		if c.dir != "" {
			_ = os.RemoveAll(c.dir)
		}
	})
	if err := c.start(replicas); err != nil {
		t.Fatalf("lab: start %s: %v", e.Name, err)
	}
	return c
}

func (c *MySQLCluster) start(replicas int) error {
	template, err := c.engine.template()
	if err != nil {
		return err
	}
	dir, err := folder("mysql")
	if err != nil {
		return err
	}
	c.dir = dir
	var all errgroup.Group
	for i := range replicas + 1 {
		n := c.engine.newServer(filepath.Join(dir, strconv.Itoa(i)), i+1)
		n.readOnly = i > 0
		c.nodes = append(c.nodes, n)
		all.Go(func() error {
			err := clone(template, n.dir)
			if err == nil {
				err = os.Mkdir(filepath.Join(n.dir, "tmp"), 0o700)
			}
			if err == nil {
				err = n.firstStart()
			}
			if err != nil {
				return fmt.Errorf("server %d: %w", i, err)
			}
			return nil
		})
	}
	if err := all.Wait(); err != nil {
		return err
	}
	for _, q := range []string{
		"CREATE USER repl@'127.0.0.1' IDENTIFIED BY 'repl'",
		"GRANT REPLICATION SLAVE ON *.* TO repl@'127.0.0.1'",
		"CREATE DATABASE app",
		"CREATE USER app@'127.0.0.1' IDENTIFIED BY 'hunter2'",
		"CREATE USER admin@'127.0.0.1' IDENTIFIED BY 'hunter2'",
		"GRANT ALL ON app.* TO app@'127.0.0.1'",
		"GRANT ALL ON `test%`.* TO app@'127.0.0.1'",
		"GRANT " + c.engine.monitor + " ON *.* TO app@'127.0.0.1'",
		"GRANT ALL ON *.* TO admin@'127.0.0.1' WITH GRANT OPTION",
	} {
		if err := c.exec(0, q); err != nil {
			return fmt.Errorf("%s: %w", q, err)
		}
	}
	for i := range replicas {
		if err := c.follow(i+1, 0); err != nil {
			return fmt.Errorf("server %d: %w", i+1, err)
		}
	}
	return c.replayed()
}

// Len is the number of servers.
func (c *MySQLCluster) Len() int { return len(c.nodes) }

// DSN is the data source of server i for go-sql-driver/mysql, without options: append "?parseTime=true" where needed.
func (c *MySQLCluster) DSN(i int) string { return c.nodes[i].dsn("app", "app") }

// RootDSN is the data source of server i for a user who may do everything, and write where the server is read only.
func (c *MySQLCluster) RootDSN(i int) string { return c.nodes[i].dsn("admin", "app") }

// Addr is the host:port on which server i listens.
func (c *MySQLCluster) Addr(i int) string { return c.nodes[i].addr() }

// Pause stops server i as if the machine had frozen: connections stay open and nothing answers.
func (c *MySQLCluster) Pause(i int) { c.nodes[i].pause() }

// Resume lets a paused server go on.
func (c *MySQLCluster) Resume(i int) { c.nodes[i].resume() }

// Kill ends server i with SIGKILL. What it has committed is kept.
func (c *MySQLCluster) Kill(i int) { c.nodes[i].kill() }

// Start starts server i again after Kill, on the same port, and waits until it answers. A replica follows again by itself.
func (c *MySQLCluster) Start(i int) {
	c.t.Helper()
	// MySQL honors the lock of a killed server until that process has been reaped.
	_ = os.Remove(filepath.Join(c.nodes[i].dir, "s.sock.lock"))
	if err := errors.Join(c.nodes[i].launch(), c.nodes[i].ready()); err != nil {
		c.t.Fatalf("lab: start %s server %d: %v", c.engine.Name, i, err)
	}
}

// Promote makes a replica a primary of its own that takes writes, after it has applied all that it has received; the others go on following
// whom they followed.
func (c *MySQLCluster) Promote(i int) {
	c.t.Helper()
	c.must(i, "STOP REPLICA IO_THREAD")
	if err := wait(func(ctx context.Context) error { return c.applied(ctx, i) }); err != nil {
		c.t.Fatalf("lab: server %d: %v", i, err)
	}
	for _, q := range []string{"STOP REPLICA", "RESET REPLICA ALL", "SET GLOBAL read_only = 0"} {
		c.must(i, q)
	}
	c.nodes[i].readOnly = false
}

// Follow makes server i, a replica or a former primary that has nothing of its own, read only and a follower of server primary.
func (c *MySQLCluster) Follow(i, primary int) {
	c.t.Helper()
	if err := c.follow(i, primary); err != nil {
		c.t.Fatalf("lab: server %d: %v", i, err)
	}
}

// PauseReplay makes replica i receive and not apply: it lags.
func (c *MySQLCluster) PauseReplay(i int) { c.t.Helper(); c.must(i, "STOP REPLICA SQL_THREAD") }

// ResumeReplay ends PauseReplay.
func (c *MySQLCluster) ResumeReplay(i int) { c.t.Helper(); c.must(i, "START REPLICA SQL_THREAD") }

// SetReadOnly makes server i refuse writes of the user app with error 1290, or ends that. It waits for transactions that have written.
func (c *MySQLCluster) SetReadOnly(i int, on bool) {
	c.t.Helper()
	c.must(i, fmt.Sprintf("SET GLOBAL read_only = %t", on))
	c.nodes[i].readOnly = on
}

// Replayed waits until every replica has applied what server 0 has written so far.
func (c *MySQLCluster) Replayed() {
	c.t.Helper()
	if err := c.replayed(); err != nil {
		c.t.Fatalf("lab: %v", err)
	}
}

// Exec runs a statement on server i, in the database app, as a user who may do everything.
func (c *MySQLCluster) Exec(i int, query string) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	if err := c.nodes[i].exec(ctx, c.RootDSN(i), query); err != nil {
		c.t.Fatalf("lab: server %d: %s: %v", i, query, err)
	}
}

func (c *MySQLCluster) follow(i, primary int) error {
	n := c.nodes[i]
	n.readOnly = true
	stop := []string{"SET GLOBAL read_only = 1", "STOP REPLICA"}
	for _, q := range append(stop, c.engine.follow(c.nodes[primary].port)...) {
		if err := c.exec(i, q); err != nil {
			return fmt.Errorf("%s: %w", q, err)
		}
	}
	return wait(func(ctx context.Context) error {
		status, err := n.replicaStatus(ctx)
		if err == nil && status[c.engine.ioRunning] != "Yes" {
			err = fmt.Errorf("does not follow: %s %s", status[c.engine.ioRunning], status["Last_IO_Error"])
		}
		return err
	})
}

// applied is nil when replica i has applied what it has received.
func (c *MySQLCluster) applied(ctx context.Context, i int) error {
	status, err := c.nodes[i].replicaStatus(ctx)
	if err != nil {
		return err
	}
	return c.reached(ctx, i, status[c.engine.received])
}

// reached returns nil if replica i applies everything up to a GTID position within a second.
func (c *MySQLCluster) reached(ctx context.Context, i int, position string) error {
	if c.nodes[i].ask(ctx, fmt.Sprintf("SELECT %s('%s', 1)", c.engine.waitFor, position)) == "0" {
		return nil
	}
	status, err := c.nodes[i].replicaStatus(ctx)
	return errors.Join(fmt.Errorf("not at %s: %s %s", position, status["Last_IO_Error"], status["Last_SQL_Error"]), err)
}

func (c *MySQLCluster) replayed() error {
	for i := range c.nodes[1:] {
		if err := wait(func(ctx context.Context) error {
			return c.reached(ctx, i+1, c.nodes[0].ask(ctx, "SELECT "+c.engine.written))
		}); err != nil {
			return fmt.Errorf("replica %d does not catch up: %w", i+1, err)
		}
	}
	return nil
}

func (c *MySQLCluster) must(i int, query string) {
	c.t.Helper()
	if err := c.exec(i, query); err != nil {
		c.t.Fatalf("lab: server %d: %s: %v", i, query, err)
	}
}

func (c *MySQLCluster) exec(i int, query string) error {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	return c.nodes[i].exec(ctx, c.nodes[i].socket(), query)
}

// mysqld is one server.
type mysqld struct {
	server
	readOnly bool     // whether it is started read only
	options  []string // added to the command line
}

func (e *mysqlEngine) newServer(dir string, id int) *mysqld {
	m := &mysqld{}
	m.server = server{
		what: e.Name, dir: dir, answer: m.mine,
		busy: func(log string) bool { return strings.Contains(log, "Address already in use") },
		// Fast rather than durable: the files survive the death of the process, not that of the machine. A folder of its own for temporary
		// tables: a server that starts removes those that it finds, whoever uses them.
		argv: func(port int) []string {
			argv := []string{e.path, "--no-defaults", "--datadir=" + dir, "--port=" + strconv.Itoa(port), "--bind-address=127.0.0.1",
				"--tmpdir=" + filepath.Join(dir, "tmp"), "--socket=" + filepath.Join(dir, "s.sock"), "--pid-file=" + filepath.Join(dir, "s.pid"), "--server-id=" + strconv.Itoa(id),
				"--log-bin=bin", "--log-bin-trust-function-creators", "--sync-binlog=0", "--skip-name-resolve",
				"--innodb-buffer-pool-size=64M", "--innodb-flush-log-at-trx-commit=2", "--innodb-doublewrite=0",
				"--max-connections=500", "--report-host=127.0.0.1"}
			argv = append(argv, e.serverArgs...)
			if os.Getuid() == 0 {
				argv = append(argv, "--user=root")
			}
			if m.readOnly {
				argv = append(argv, "--read-only=1")
			}
			return append(argv, m.options...)
		},
	}
	return m
}

func (m *mysqld) dsn(user, database string) string {
	return fmt.Sprintf("%s:hunter2@tcp(%s)/%s", user, m.addr(), database)
}

// socket is the data source of the super user, which works before there are others.
func (m *mysqld) socket() string { return "root@unix(" + filepath.Join(m.dir, "s.sock") + ")/" }

func (m *mysqld) exec(ctx context.Context, dsn, query string) error {
	db, err := sql.Open("mysql", dsn)
	if err != nil {
		return err
	}
	defer db.Close()
	_, err = db.ExecContext(ctx, query)
	return err
}

// mine checks that the server which answers is this one, on its socket and on its port.
func (m *mysqld) mine(ctx context.Context) error {
	if port := m.ask(ctx, "SELECT @@port"); port != strconv.Itoa(m.port) {
		return fmt.Errorf("does not answer on its socket: %s", port)
	}
	db, err := sql.Open("mysql", fmt.Sprintf("nobody@tcp(%s)/", m.addr()))
	if err != nil {
		return err
	}
	defer db.Close()
	var refusal *mysql.MySQLError
	if err := db.PingContext(ctx); !errors.As(err, &refusal) {
		return fmt.Errorf("does not answer on its port: %w", err)
	}
	return nil
}

// ask returns the one value of a query, or the error in words: it is only compared with what is expected.
func (m *mysqld) ask(ctx context.Context, query string) string {
	db, err := sql.Open("mysql", m.socket())
	if err != nil {
		return err.Error()
	}
	defer db.Close()
	var answer sql.NullString
	if err := db.QueryRowContext(ctx, query).Scan(&answer); err != nil {
		return err.Error()
	}
	return answer.String
}

func (m *mysqld) replicaStatus(ctx context.Context) (map[string]string, error) {
	db, err := sql.Open("mysql", m.socket())
	if err != nil {
		return nil, err
	}
	defer db.Close()
	rows, err := db.QueryContext(ctx, "SHOW REPLICA STATUS")
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	names, err := rows.Columns()
	if err != nil {
		return nil, err
	}
	status := map[string]string{}
	for rows.Next() {
		values, into := make([]sql.NullString, len(names)), make([]any, len(names))
		for i := range values {
			into[i] = &values[i]
		}
		if err := rows.Scan(into...); err != nil {
			return nil, err
		}
		for i, name := range names {
			status[name] = values[i].String
		}
	}
	return status, rows.Err()
}

// MySQL returns a fresh empty database on a MariaDB that all tests of the process share; it is dropped at the end of the test.
// The data source has no options: append "?parseTime=true" where needed.
func MySQL(t testing.TB) (driver, dsn string) {
	t.Helper()
	return mariadb.database(t)
}

// MySQL8 is like MySQL, on MySQL 8.4.
func MySQL8(t testing.TB) (driver, dsn string) {
	t.Helper()
	return mysql8.database(t)
}

// MySQL9 is like MySQL, on MySQL 9.
func MySQL9(t testing.TB) (driver, dsn string) {
	t.Helper()
	return mysql9.database(t)
}

func (e *mysqlEngine) database(t testing.TB) (driver, dsn string) {
	t.Helper()
	e.need(t)
	server, err := e.shared.get(func() (*mysqld, error) {
		c := &MySQLCluster{engine: e}
		if err := c.start(0); err != nil {
			return nil, err
		}
		return c.nodes[0], nil
	})
	if err != nil {
		t.Fatalf("lab: start %s: %v", e.Name, err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	databases.Lock()
	databases.n++
	name := fmt.Sprintf("test%d", databases.n)
	databases.Unlock()
	if err := server.exec(ctx, server.socket(), "CREATE DATABASE "+name); err != nil {
		t.Fatalf("lab: create a database: %v", err)
	}
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), patience)
		defer cancel()
		if err := server.drop(ctx, name); err != nil {
			t.Errorf("lab: drop a database: %v", err)
		}
	})
	return "mysql", server.dsn("app", name)
}

// drop ends the connections that still use the database, whose locks would be waited for, and drops it.
func (m *mysqld) drop(ctx context.Context, name string) error {
	db, err := sql.Open("mysql", m.socket())
	if err != nil {
		return err
	}
	defer db.Close()
	rows, err := db.QueryContext(ctx, "SELECT id FROM information_schema.processlist WHERE db = ?", name)
	if err != nil {
		return err
	}
	defer rows.Close()
	var ids []int64
	for rows.Next() {
		var id int64
		if err := rows.Scan(&id); err != nil {
			return err
		}
		ids = append(ids, id)
	}
	if err := rows.Err(); err != nil {
		return err
	}
	for _, id := range ids {
		_, _ = db.ExecContext(ctx, fmt.Sprintf("KILL %d", id)) // it may have gone
	}
	_, err = db.ExecContext(ctx, "DROP DATABASE IF EXISTS "+name)
	return err
}
