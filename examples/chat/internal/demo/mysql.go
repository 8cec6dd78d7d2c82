package demo

import (
	"context"
	"crypto/rand"
	"database/sql"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"

	"github.com/nines-go/nines/internal/engine"
)

// mysql runs MySQL with GTIDs and semisynchronous replication. Every server starts read-only, and
// the clone plugin makes the replicas.
type mysql struct {
	program  string
	password string // of the administrator, who can write files as the user that runs the server
}

// newMySQL finds MySQL 8.4, or else MySQL 9, and lays out its servers in dir.
func newMySQL(dir string) (*databases, error) {
	_, program, err := find(engine.MySQL8, engine.MySQL9)
	if err != nil {
		return nil, fmt.Errorf("-db mysql: %w; without -db the demo needs no database server", err)
	}
	p, err := newDatabases(dir, "mysql", 3306)
	if err != nil {
		return nil, err
	}
	password, err := keptSecret(filepath.Join(p.dir, "admin.password"), rand.Text())
	if err != nil {
		return nil, err
	}
	m := &mysql{program: program.Path, password: password}
	p.system, p.title = m, "MySQL "+program.Version
	library := ".so"
	if runtime.GOOS == "windows" {
		library = ".dll"
	}
	for i, d := range p.servers {
		d.dsn = fmt.Sprintf("chat@tcp(%s:%d)/chat", host, d.port)
		d.adminDSN = fmt.Sprintf("admin:%s@tcp(%s:%d)/?interpolateParams=true", password, host, d.port)
		d.end = "KILL"
		d.argv = append(m.command(d.data),
			"--bind-address="+host, fmt.Sprint("--port=", d.port), "--socket=", "--loose-mysqlx=OFF",
			"--skip-name-resolve", "--max-connections=400", "--read-only",
			fmt.Sprint("--server-id=", i+1), "--gtid-mode=ON", "--enforce-gtid-consistency=ON",
			"--relay-log=relay", "--skip-replica-start",
			// With parallel workers, STOP REPLICA waits a minute for a half-received transaction.
			"--replica-parallel-workers=0",
			"--plugin-load-add=mysql_clone"+library,
			"--plugin-load-add=semisync_source"+library,
			"--plugin-load-add=semisync_replica"+library,
			"--rpl-semi-sync-replica-enabled=ON",
			"--rpl-semi-sync-source-timeout=4294967295", // never fall back to asynchronous commits
		)
	}
	return p, nil
}

// command returns the command line that initializing and serving have in common. The files
// survive a crash of the server, but not of the machine.
func (m *mysql) command(data string) []string {
	argv := []string{
		m.program, "--no-defaults", "--datadir=" + data, "--secure-file-priv=NULL",
		"--character-set-server=utf8mb4", "--collation-server=utf8mb4_0900_ai_ci",
		"--sync-binlog=0", "--innodb-flush-log-at-trx-commit=2", "--innodb-doublewrite=OFF",
		"--innodb-buffer-pool-size=64M", "--innodb-redo-log-capacity=32M",
		"--innodb-log-writer-threads=OFF", "--auto-generate-certs=OFF",
	}
	switch {
	case runtime.GOOS == "windows":
		argv = append(argv, "--console", "--no-monitor")
	case os.Getuid() == 0:
		argv = append(argv, "--user=root")
	}
	return argv
}

// mysqlAccounts takes the administrator's password. The two tables of performance_schema let a
// candidate for leadership find the transaction of a paused leader.
const mysqlAccounts = `CREATE DATABASE chat CHARACTER SET utf8mb4;
CREATE USER admin@'127.0.0.1' IDENTIFIED BY '%s';
GRANT ALL ON *.* TO admin@'127.0.0.1';
CREATE USER chat@'127.0.0.1';
GRANT ALL ON chat.* TO chat@'127.0.0.1';
GRANT REPLICATION CLIENT ON *.* TO chat@'127.0.0.1';
GRANT SELECT ON performance_schema.data_lock_waits TO chat@'127.0.0.1';
GRANT SELECT ON performance_schema.threads TO chat@'127.0.0.1';
DROP USER root@localhost;
`

// initialize creates the data directory under another name first, so that an interrupted run
// leaves nothing that the next one would take for a database.
func (m *mysql) initialize(ctx context.Context, d *database) error {
	partial, script := d.data+".new", d.data+".sql"
	if err := os.RemoveAll(partial); err != nil {
		return err
	}
	if err := os.WriteFile(script, fmt.Appendf(nil, mysqlAccounts, m.password), 0o600); err != nil {
		return err
	}
	defer os.Remove(script)
	argv := append(m.command(partial), "--initialize-insecure", "--init-file="+script)
	if err := d.run(ctx, argv...); err != nil {
		return err
	}
	return os.Rename(partial, d.data)
}

func (m *mysql) startPrimary(ctx context.Context, d *database) error {
	if _, err := os.Stat(d.data); errors.Is(err, fs.ErrNotExist) {
		if err := m.initialize(ctx, d); err != nil {
			return err
		}
	}
	return d.serve(ctx, d.ping)
}

func (m *mysql) startReplica(ctx context.Context, d, primary *database) error {
	if err := primary.with(func(db *sql.DB) error {
		_, err := db.ExecContext(ctx, "CLONE LOCAL DATA DIRECTORY = ?", d.data)
		return err
	}); err != nil {
		return err
	}
	if err := d.serve(ctx, d.ping); err != nil {
		return err
	}
	return m.follow(ctx, d, primary)
}

func (m *mysql) acceptWrites(ctx context.Context, d *database, waitForReplica bool) error {
	return d.exec(ctx,
		fmt.Sprintf("SET GLOBAL rpl_semi_sync_source_enabled = %t", waitForReplica),
		"SET GLOBAL read_only = OFF")
}

func (m *mysql) pauseReplay(ctx context.Context, d *database, paused bool) error {
	if paused {
		return d.exec(ctx, "STOP REPLICA SQL_THREAD")
	}
	return d.exec(ctx, "START REPLICA SQL_THREAD")
}

func (m *mysql) stopGently(ctx context.Context, d *database) error {
	// The statement waits for the commits in flight, and each of those waits for a replica.
	if err := d.exec(ctx, "SET GLOBAL read_only = ON"); err != nil {
		return err
	}
	d.kill()
	return nil
}

// promote first lets d fetch the writes that only another replica has received.
func (m *mysql) promote(ctx context.Context, d *database, others []*database) error {
	if err := m.drain(ctx, d); err != nil {
		return err
	}
	for _, other := range others {
		if err := m.drain(ctx, other); err != nil {
			return err
		}
		if err := m.catchUp(ctx, d, other); err != nil {
			return err
		}
	}
	return d.exec(ctx, "STOP REPLICA", "RESET REPLICA ALL")
}

func (m *mysql) follow(ctx context.Context, d, primary *database) error {
	if err := m.catchUp(ctx, d, primary); err != nil {
		return err
	}
	return m.pauseReplay(ctx, d, d.behind)
}

// catchUp makes d replicate from source, and waits until it has applied what source has now.
func (m *mysql) catchUp(ctx context.Context, d, source *database) error {
	change := fmt.Sprintf(`CHANGE REPLICATION SOURCE TO source_host = '%s', source_port = %d,
		source_user = 'admin', source_password = '%s', get_source_public_key = 1, source_ssl = 0,
		source_auto_position = 1, source_connect_retry = 1, source_retry_count = 1000000`,
		host, source.port, m.password)
	if err := d.exec(ctx, "STOP REPLICA", "RESET REPLICA ALL", change, "START REPLICA"); err != nil {
		return err
	}
	var executed string
	if err := source.get(ctx, &executed, "SELECT @@GLOBAL.gtid_executed"); err != nil {
		return err
	}
	return m.await(ctx, d, executed)
}

// drain waits until a replica whose primary has stopped has applied all that it has received.
func (m *mysql) drain(ctx context.Context, d *database) error {
	if err := d.exec(ctx, "STOP REPLICA IO_THREAD", "START REPLICA SQL_THREAD"); err != nil {
		return err
	}
	const query = "SELECT received_transaction_set FROM performance_schema.replication_connection_status"
	var received string
	if err := d.get(ctx, &received, query); err != nil {
		return err
	}
	return m.await(ctx, d, received)
}

// await waits until d has applied a set of GTIDs.
func (m *mysql) await(ctx context.Context, d *database, gtids string) error {
	if err := d.get(ctx, new(int), "SELECT WAIT_FOR_EXECUTED_GTID_SET(?)", gtids); err != nil {
		return fmt.Errorf("replication does not catch up (see %s): %w", d.log, err)
	}
	return nil
}
