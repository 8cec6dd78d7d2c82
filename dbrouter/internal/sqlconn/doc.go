// Package sqlconn wraps the connections of a database/sql driver so that calls end with their
// context, can be canceled together, and are never sent twice when they may have written.
//
// # States of a connection
//
//	new        Connector.Connect sets its session up. Statement timeouts do not apply yet.
//	ready      It can run a statement, inside a transaction if Conn.tx is set.
//	reading    Rows are open, and another statement fails unless they can be set aside.
//	discarded  Its session has changed or ended. The pool closes it when its user is done.
//	abandoned  A call has outlasted its context. A goroutine owns the driver's connection and closes
//	           it when the driver returns, or after Connector.Retire. Other calls fail.
//	dead       Its watchdog has canceled a call that was found to be lost. It starts no other.
//
// A connection moves between ready and reading, and never returns from the last three states.
//
// # Steps of a statement
//
//  1. Conn.start asks the Guard, applies the timeout, and tracks the statement as a Call.
//  2. Conn.run calls the driver, and abandons the connection if the driver ignores the context.
//     If a response is overdue, the watchdog asks the server about it.
//  3. Conn.executed adds to an error what only the connection can know, such as whether its session
//     has survived. It hides driver.ErrBadConn if database/sql must not repeat the statement.
//  4. Conn.auditResult records the error for the transaction's Audit.
//
// From that error alone, outcomeOf in package dbrouter decides whether the statement has had an
// effect.
package sqlconn
