// Package home implements the topic protocol between hubs. It decides which node assigns positions
// to a topic's records and which node keeps the second copy, and it gives every subscriber each
// record once and in order, or reports a gap.
//
// Topics are hashed into partitions, and each partition has one leader. The public API of wsfanout
// calls the partition leader the topic's "home", which gives this package its name.
//
// A [Node] has no goroutines, clock or sockets. Its caller, the hub, passes the time with each
// input and collects the resulting messages and events with [Node.Take]. A run can therefore be
// replayed exactly, which the scripts in testdata/golden and the simulator rely on.
//
// docs/fanout-internals.md defines the terms, the guarantees (P1 to P5) and the rules (R1 to R31)
// that the comments cite. Each of these files begins with a description of its part:
//
//   - partition.go: the roles of a node in a partition, and their invariants
//   - proposal.go: proposing a term and collecting promises (R1 to R4, R9)
//   - takeover.go: installing and activating a term, and giving up old copies (R5 to R8)
//   - copylog.go: a node's copy of a partition
//   - origin.go: the life of a publish on the node where it began (R11, R26)
//   - leader.go: appending, replicating and committing records (R12 to R14)
//   - direct.go: acknowledgement by the replica (R30, R31)
//   - subscribe.go: the leader's side of a subscription (R16, R23)
//   - edge.go: the subscribing node's side (R17, R18, R29)
//   - backfill.go: fetching older records after a move (R22)
package home
