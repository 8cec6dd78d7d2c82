package dbrouter

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/nines-go/nines/dbrouter/internal/statement"
	"github.com/nines-go/nines/internal/dialect"
)

// field returns a field of a driver's error struct, whose type this package cannot import.
func field(err any, name string) reflect.Value {
	if v := reflect.Indirect(reflect.ValueOf(err)); v.Kind() == reflect.Struct {
		return v.FieldByName(name)
	}
	return reflect.Value{}
}

func textField(err any, name string) string {
	if v := field(err, name); v.Kind() == reflect.String {
		return v.String()
	}
	return ""
}

// namesRoutine reports whether an error of lib/pq or pgx says where in the server it arose.
// PostgreSQL's own errors do, and a pooler's do not.
func namesRoutine(err any) bool { return textField(err, "Routine") != "" }

// endsSession reports whether the session ends with an error of lib/pq or pgx. PostgreSQL says so
// in the severity, which neither RAISE nor a foreign server can set to FATAL. lib/pq has only the
// translated severity, so the routine that terminates sessions counts too.
func endsSession(err any) bool {
	fatal := func(name string) bool { s := textField(err, name); return s == "FATAL" || s == "PANIC" }
	return !namesRoutine(err) || fatal("Severity") || fatal("SeverityUnlocalized") ||
		textField(err, "Routine") == "ProcessInterrupts"
}

// relayingRoutines start the names of PostgreSQL's routines that report an error of stored code or
// of another server.
var relayingRoutines = []string{"exec_stmt_raise", "pgfdw_", "dblink", "PLy_"}

// raised reports whether err says that stored code or another server has chosen its error code.
func raised(err error) bool {
	for ; err != nil; err = errors.Unwrap(err) {
		routine := textField(err, "Routine")
		if slices.ContainsFunc(relayingRoutines, func(p string) bool { return strings.HasPrefix(routine, p) }) {
			return true
		}
		if state := field(err, "SQLState"); state.IsValid() && state.CanInterface() {
			return state.Interface() == [5]byte{'4', '5', '0', '0', '0'} // MySQL's state for SIGNAL
		}
	}
	return false
}

// masterFault is like classify for a call on the master. A refusal to write that the master only
// passes on does not mean that it has been demoted.
func (t *topology) masterFault(err error) Fault {
	f := t.classify(err)
	if f == FaultReadOnly && raised(err) && (t.cfg.Classify == nil || t.cfg.Classify(err) == FaultNone) {
		return FaultNone
	}
	return f
}

// beginFault is like masterFault for the BEGIN of RunTx. A PostgreSQL standby refuses lib/pq's READ
// WRITE and the serializable level as unsupported settings. The text is translated, so the routine
// decides. BeginTx does not wait after that error, because programs recognize a standby by it.
func (t *topology) beginFault(err error) Fault {
	f := t.masterFault(err)
	var state interface{ SQLState() string }
	if f == FaultNone && standbyRefusal(err) && errors.As(err, &state) &&
		strings.HasSuffix(textField(state, "Routine"), "_check_hook") {
		return FaultReadOnly
	}
	return f
}

var commitWord = regexp.MustCompile(`(?i)\bcommit\b`)

// markPartial marks an error with the code of a connection failure or a refusal that PostgreSQL has
// passed on from a query with a COMMIT of its own. Programs repeat a call after such a code unless
// the error matches ErrUnknownOutcome.
func markPartial(d dialect.Dialect, query string, err error) error {
	s := dialect.State(err)
	retriable := strings.HasPrefix(s, "08") && s != "08P01" || postgresFaults[s] == FaultConnection || postgresFaults[s] == FaultReadOnly
	if retriable && commitWord.MatchString(query) && !statement.Scan(d, query).Has(statement.Atomic) {
		return &partialError{err}
	}
	return err
}

// txFailures records the errors that the connection of one attempt of RunTx has returned. Only
// these make RunTx start over, because the callback's error may come from a file, a network call or
// another database.
type txFailures struct {
	t        *topology
	readOnly bool

	mu       sync.Mutex
	lost     []error // connection failures
	refusals []error // conflicts, and refusals to write
	canceled []error // the errors of statements whose context had ended
	gaveUp   bool    // a statement was canceled, for which drivers close the connection
}

func (x *txFailures) record(ctx context.Context, err error) {
	fault := x.t.masterFault(err)
	x.mu.Lock()
	defer x.mu.Unlock()
	switch {
	case fault == FaultRetry, fault == FaultReadOnly:
		x.refusals = append(x.refusals, err)
	case contextEnded(ctx), fault == FaultNone && errors.Is(err, context.DeadlineExceeded):
		x.gaveUp, x.canceled = true, append(x.canceled, err)
	case fault == FaultConnection && !x.gaveUp:
		x.lost = append(x.lost, err)
	}
}

// cause returns the connection's error that explains the callback's result, or nil if there is
// none. A refusal counts only if the callback returns it, since the callback may have dealt with
// it. A lost connection also counts if the callback ignores or quotes it, but not if the callback
// has another error: it may have failed first, and noticed the loss only while cleaning up.
func (x *txFailures) cause(result error) error {
	x.mu.Lock()
	defer x.mu.Unlock()
	for _, err := range x.lost {
		if result == nil || errors.Is(result, err) || strings.Contains(result.Error(), err.Error()) {
			return x.lost[0]
		}
	}
	for _, err := range x.refusals {
		if errors.Is(result, err) {
			return err
		}
	}
	// SQLite's connections are not observed, but a transaction that took the write lock at BEGIN
	// cannot find its own database busy. It can still find a table locked.
	const sqliteLocked = 6
	code, _ := x.t.dialect.Code(result)
	if x.t.dialect.Busy(result) && (code&0xff == sqliteLocked || x.readOnly || !locksAtBegin(x.t.master.dsn)) {
		return result
	}
	return nil
}

// interrupted reports whether result wraps or quotes an error that the transaction returns once the
// router has ended it.
func (x *txFailures) interrupted(result error) bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	ended := append([]error{sql.ErrTxDone, context.Canceled, driver.ErrBadConn}, x.canceled...)
	return slices.ContainsFunc(ended, func(err error) bool {
		return errors.Is(result, err) || strings.Contains(result.Error(), err.Error())
	})
}

// fault returns the reason to start over after the callback has returned result.
func (x *txFailures) fault(result error) Fault {
	if cause := x.cause(result); cause != nil {
		return x.t.masterFault(cause)
	}
	if x.t.asksForRetry(result) {
		return FaultRetry
	}
	return FaultNone
}

// asksForRetry reports whether the program has declared its own error a conflict, as it may after a
// failed optimistic lock: through Config.Classify, or with a SQLSTATE on a type that is no
// driver's.
func (t *topology) asksForRetry(err error) bool {
	if c := t.cfg.Classify; c != nil && c(err) == FaultRetry {
		return true
	}
	var state interface{ SQLState() string }
	return errors.As(err, &state) && postgresFaults[state.SQLState()] == FaultRetry && !field(state, "Routine").IsValid()
}
