// Package core decides which process leads. It is pure: it starts no goroutine, reads no clock and
// does no I/O. The caller, which is the protocol loop of package election, passes each [Event] to
// Step together with the current time, and carries out the returned actions. Status reports the
// resulting state, and Next says how soon Step must be called again.
//
// Two state machines share the events and actions. In [Lease], a row of the database decides. In
// [Advisory], there is no database and the members announce claims. Start with the comment of
// Lease. The file election/lease_design.go describes the packages around this one.
//
// # Terms
//
//   - A term is the number of one leadership. The holder is the process that the row names.
//   - The beat is a counter in the row that every write increments. A row whose beat has not
//     changed for a TTL has expired, as far as an observer can tell.
//   - Fenced work consists of transactions that check and lock the term, so the database orders
//     them (Elector.LeadFenced). Unfenced work is everything else (Elector.Lead, HandleLeader and
//     IsLeader). Only time keeps the unfenced work of two leaders apart.
//   - A term is quiet once no earlier leader can still be doing unfenced work.
//   - A run of the database server lasts from one restart or failover to the next.
//   - The session lock is a database lock that the leader holds and the followers wait for. The
//     server frees it when the leader's session ends, which usually means that the leader has
//     crashed.
package core
