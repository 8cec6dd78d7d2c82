// Package dbroutertest simulates a master and its replicas in memory, for tests of programs that
// use dbrouter. The test controls their lag, failures and roles.
//
//	c := dbroutertest.New(1) // a master and one replica
//	router, err := dbrouter.Open(ctx, c.Config())
//	...
//	c.Server(1).PauseReplay() // reads without a session now miss new writes
//
// A Cluster provides the Config for dbrouter.Open. Its servers do not interpret SQL. A statement
// that starts like a write appends to a log. Any other statement, including a RoleQuery or a
// LagQuery, returns the result of Cluster.Answer, or else one row with the columns server and
// writes: the server's number and how many writes it has applied. That shows where statements run
// and how a program handles lag and failover. Use a real server to test the SQL itself.
//
// The package works inside a testing/synctest bubble, where probes and lag take no real time. Its
// types are safe for concurrent use, and it does not import testing.
package dbroutertest
