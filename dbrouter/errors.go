package dbrouter

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/nines-go/nines/dbrouter/internal/sqlconn"
	"github.com/nines-go/nines/internal/dialect"
)

var (
	// ErrClosed is returned by every call after Router.Close.
	ErrClosed = errors.New("dbrouter: router closed")

	// ErrUnknownOutcome means that a write may or may not have been committed. It is wrapped,
	// together with the driver's error, when the connection is lost during the COMMIT of RunTx (but
	// see Config.ConfirmCommits), during Master's Exec, NamedExec, Get or Select, or during a
	// Reader's statement that writes. It also marks a call that was not retried because a part of
	// it may have been committed, and on PostgreSQL a write whose context ended while it committed,
	// because a synchronous standby may lack it. A write that fails with only its context's error,
	// or with the server's report of the cancellation, may have been committed too, as in
	// database/sql.
	ErrUnknownOutcome = sqlconn.ErrUnknownOutcome

	// ErrTwoMasters is returned by Open, Reconfigure and calls on the master if Config.FollowMaster
	// is set, two different servers accept writes, and neither is known to be a former master.
	ErrTwoMasters = errors.New("dbrouter: two data sources accept writes")

	// ErrLagging is returned by reads under LaggingError when every available replica exceeds
	// MaxLag.
	ErrLagging = errors.New("dbrouter: all replicas lag behind the master by more than MaxLag")

	// ErrNoReplica is returned by [Router.Reports] for a call that only the master could serve.
	ErrNoReplica = errors.New("dbrouter: no replica can serve the call, and Reports never uses the master: " +
		"check that the statement only reads and that a replica is up, or accept older data with Stale")
)

// Fault is the router's classification of a driver error. Config.Classify can extend it.
type Fault int

// The faults.
const (
	// FaultNone is an error of the statement itself, which any server would return.
	FaultNone Fault = iota
	// FaultConnection means that the server is unavailable. It leaves the rotation, and a read is
	// retried elsewhere.
	FaultConnection
	// FaultBusy is a temporary refusal. A read is retried elsewhere.
	FaultBusy
	// FaultReadOnly means that the server refuses writes. A Reader retries on the master.
	FaultReadOnly
	// FaultRetry is a serialization failure or a deadlock. RunTx runs its callback again.
	FaultRetry
)

// postgresFaults classifies PostgreSQL's SQLSTATE values. Those not listed are FaultNone, except
// for class 08; see stateFault.
var postgresFaults = map[string]Fault{
	"57P01": FaultConnection, // admin shutdown
	"57P02": FaultConnection, // crash shutdown
	"57P03": FaultConnection, // cannot connect now
	"57P04": FaultConnection, // database dropped
	"57P05": FaultConnection, // idle session timeout
	"25P03": FaultConnection, // idle in transaction timeout
	"53300": FaultBusy,       // too many connections
	"25006": FaultReadOnly,
	"40001": FaultRetry,
	"40P01": FaultRetry,
}

// mysqlFaults classifies the error numbers of MySQL and MariaDB.
var mysqlFaults = map[int]Fault{
	1053: FaultConnection, // server shutdown in progress
	1047: FaultConnection, // Galera node without quorum
	1927: FaultConnection, // connection killed
	3032: FaultConnection, // offline mode
	4031: FaultConnection, // idle for longer than wait_timeout
	9001: FaultConnection, // ProxySQL cannot reach a backend
	9002: FaultConnection,
	2006: FaultConnection,
	2013: FaultConnection,
	1040: FaultBusy, // too many connections
	1203: FaultBusy,
	1226: FaultBusy,     // a resource limit of the user
	1290: FaultReadOnly, // only if the message names a read-only option
	1792: FaultReadOnly, // read-only transaction
	1836: FaultReadOnly,
	1874: FaultReadOnly, // innodb_read_only
	1020: FaultRetry,    // MariaDB's serialization failure
	3101: FaultRetry,    // a conflict in Group Replication
	1213: FaultRetry,    // deadlock
	1205: FaultRetry,    // lock wait timeout
}

// readOnlyOption tells --read-only and --super-read-only from the other options that error 1290
// reports, such as --secure-file-priv. Servers do not translate the names of options.
var readOnlyOption = regexp.MustCompile(`(?i)read[-_ ]only`)

// classify returns the Fault of a call's error. It must not be given the error of a callback, which
// may come from anywhere. A canceled or expired context is the caller's doing, and is FaultNone.
func (t *topology) classify(err error) Fault { return classify(t.cfg, t.dialect, err) }

func classify(cfg *Config, d dialect.Dialect, err error) Fault {
	if sqlconn.FromProgram(err) {
		return FaultNone
	}
	if c := cfg.Classify; c != nil {
		if f := c(err); f != FaultNone {
			return f
		}
	}
	return builtinFault(d, err)
}

// builtinFault classifies a driver's error without Config.Classify.
func builtinFault(d dialect.Dialect, err error) Fault {
	if f := stateFault(err); f >= 0 {
		return f
	}
	switch d {
	case dialect.MySQL:
		if n, ok := d.Code(err); ok {
			if n == 1290 && !readOnlyOption.MatchString(err.Error()) {
				return FaultNone
			}
			if mysqlFaults[n] == FaultConnection && (sqlconn.Relayed(err) || raised(err)) {
				return FaultNone
			}
			return mysqlFaults[n]
		}
	case dialect.SQLite:
		if n, ok := d.Code(err); ok {
			switch {
			case d.Busy(err):
				return FaultRetry
			case n&0xff == 8: // SQLITE_READONLY
				return FaultReadOnly
			}
			return FaultNone
		}
	}
	if errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) {
		return FaultNone
	}
	if sqlconn.Lost(err) || loginFailed(err) && wrongRole.MatchString(sqlconn.DriverText(err)) {
		return FaultConnection
	}
	return FaultNone
}

// wrongRole matches the errors of pgx and lib/pq for a host that does not have the role that
// target_session_attrs asks for. During a switchover, no host has it.
var wrongRole = regexp.MustCompile(
	`read only connection|(connection|session) is (not )?read.only|server is (not )?in (hot )?standby mode`)

// stateFault classifies an error by its SQLSTATE. It returns -1 if the error has none.
func stateFault(err error) Fault {
	var state interface{ SQLState() string }
	if !errors.As(err, &state) {
		return -1
	}
	s := state.SQLState()
	if s == "08P01" && namesRoutine(state) {
		// PostgreSQL uses this code for a statement with a NUL or too few arguments. PgBouncer,
		// which names no routine, uses it for all of its errors.
		return FaultNone
	}
	switch {
	case !strings.HasPrefix(s, "08") && postgresFaults[s] != FaultConnection:
		return postgresFaults[s]
	case loginFailed(err) || endsSession(state):
		return FaultConnection
	}
	return FaultNone // from RAISE, or about the connection of postgres_fdw or dblink to another server
}

// unknownOutcome wraps the error of a write that may or may not have been committed.
func unknownOutcome(err error) error { return fmt.Errorf("%w: %w", ErrUnknownOutcome, err) }

// partialError is the error of a call that may have committed some of its work before it failed.
type partialError struct{ err error }

func (e *partialError) Error() string {
	return "dbrouter: not retried, because a part may have been committed; check the data first: " + e.err.Error()
}

func (e *partialError) Unwrap() error        { return e.err }
func (e *partialError) Is(target error) bool { return target == ErrUnknownOutcome }

// poolClosedText is the text of database/sql's unexported error for a closed pool. A call that
// fails with it has not begun.
const poolClosedText = "sql: database is closed"
