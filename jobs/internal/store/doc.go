// Package store holds all SQL of package jobs, for PostgreSQL, MySQL and SQLite.
//
// Times are microseconds since 1970 by the database's clock. Statements are written once for all
// dialects, with macros in braces; see [Store.Expand]. A parameter named and is a list of further
// conditions, each of which begins with AND.
//
// # Files
//
// Read state.go first, for the states of a job's row, and then settle.go, for how a waiting job is
// released. parts.go lists the types that have the statements.
//
//	statements    store.go, sql.go, cases.go, size.go, schema.go
//	transactions  tx.go, outcome.go, switchover.go, free.go, keywait.go, timeslice.go
//	enqueueing    insert*.go, unique*.go, replace.go, supersede.go
//	waiting       promote.go, settle.go, sweep.go
//	rules         keys.go, limit.go, order.go, depend.go, batch.go, advance.go, queue.go
//	claims        claim.go, rate.go, tenant.go, snapshot.go
//	attempts      attempt.go, progress.go, finish.go, result.go, failure.go
//	nodes         node.go, reserved.go, presence.go, bytelock_*.go, rescue.go
//	schedules     schedule.go, slot.go
//	management    bulk.go, cancel.go, retry.go, prune.go, keep.go
//	reports       list.go, candidates.go, browse.go, stats.go
package store
