package lab

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/nines-go/nines/internal/engine"
)

// mysqlEngine is MariaDB or one version of MySQL.
type mysqlEngine struct {
	program
	flavor
	shared once[*mysqld]
}

var (
	mariadb = &mysqlEngine{program: program{Engine: engine.MariaDB}, flavor: mariadbFlavor}
	mysql8  = &mysqlEngine{program: program{Engine: engine.MySQL8}, flavor: mysqlFlavor}
	mysql9  = &mysqlEngine{program: program{Engine: engine.MySQL9}, flavor: mysqlFlavor}
)

// flavor holds what differs between MariaDB and MySQL.
type flavor struct {
	installer   string // the program that creates a data directory, if the server does not
	installArgs []string
	serverArgs  []string

	follow    func(port int) []string // the statements that start replication from a primary
	monitor   string                  // the privileges for reading the state of replication
	written   string                  // the variable with the GTIDs that a primary has written
	waitFor   string                  // the function that waits until a replica has applied GTIDs
	received  string                  // the status column with the GTIDs that a replica has received
	ioRunning string                  // the status column that says whether a replica is connected
}

var mariadbFlavor = flavor{
	installer: "mariadb-install-db",
	installArgs: []string{
		"--auth-root-authentication-method=normal", "--skip-test-db", "--innodb-log-file-size=32M",
	},
	serverArgs: []string{
		"--binlog-format=ROW", "--log-slave-updates", "--gtid-strict-mode=1",
		"--innodb-log-file-size=32M", "--slave-net-timeout=5", "--performance-schema=off",
	},
	follow: func(port int) []string {
		return []string{
			"SET GLOBAL gtid_slave_pos = @@GLOBAL.gtid_binlog_pos",
			fmt.Sprintf(`CHANGE MASTER TO master_host = '127.0.0.1', master_port = %d,
				master_user = 'repl', master_password = 'repl', master_use_gtid = slave_pos,
				master_connect_retry = 1`, port),
			"START REPLICA",
		}
	},
	monitor:   "REPLICATION CLIENT, REPLICA MONITOR",
	written:   "@@GLOBAL.gtid_binlog_pos",
	waitFor:   "MASTER_GTID_WAIT",
	received:  "Gtid_IO_Pos",
	ioRunning: "Slave_IO_Running",
}

var mysqlFlavor = flavor{
	installArgs: []string{"--initialize-insecure", "--innodb-redo-log-capacity=32M"},
	serverArgs: []string{
		// These are MySQL's defaults, but conda-forge builds 8.4 with utf8mb3.
		"--character-set-server=utf8mb4", "--collation-server=utf8mb4_0900_ai_ci",
		"--gtid-mode=ON", "--enforce-gtid-consistency=ON", "--innodb-redo-log-capacity=32M",
		"--replica-net-timeout=5", "--relay-log=relay", "--relay-log-recovery",
		"--innodb-log-writer-threads=OFF", // they spin, and the tests share few cores
		"--loose-mysqlx=OFF",              // it would listen on every interface
	},
	follow: func(port int) []string {
		return []string{
			fmt.Sprintf(`CHANGE REPLICATION SOURCE TO source_host = '127.0.0.1', source_port = %d,
				source_user = 'repl', source_password = 'repl', get_source_public_key = 1,
				source_auto_position = 1, source_connect_retry = 1, source_retry_count = 86400`, port),
			"START REPLICA",
		}
	},
	monitor:   "REPLICATION CLIENT",
	written:   "@@GLOBAL.gtid_executed",
	waitFor:   "WAIT_FOR_EXECUTED_GTID_SET",
	received:  "Retrieved_Gtid_Set",
	ioRunning: "Replica_IO_Running",
}

// template returns the data directory that every server of the engine starts from.
func (e *mysqlEngine) template() (string, error) {
	args := slices.Concat(
		[]string{"--no-defaults", "--innodb-flush-log-at-trx-commit=0", "--innodb-doublewrite=0"},
		e.installArgs)
	if os.Getuid() == 0 {
		args = append(args, "--user=root")
	}
	return template("mysql", e.path, strings.Join(args, " "), func(data string) error {
		temporary := data + ".tmp"
		if err := os.Mkdir(temporary, 0o700); err != nil {
			return err
		}
		args := append(args, "--datadir="+data, "--tmpdir="+temporary)
		if err := run(nil, cmp.Or(e.installer, e.path), args...); err != nil {
			return err
		}
		// MySQL keeps its server UUID here, and each copy needs its own.
		return os.RemoveAll(filepath.Join(data, "auto.cnf"))
	})
}
