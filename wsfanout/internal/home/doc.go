// Package home implements the topic protocol between hubs. It decides which node assigns positions
// to a topic's records and which node keeps the second copy, and it gives every subscriber each
// record once and in order, or reports a gap.
//
// A [Node] has no goroutines, clock or sockets. The caller passes the time with each input and
// collects the resulting messages and events with [Node.Take]. A run can therefore be replayed
// exactly, which the scripts in testdata/golden and the simulator rely on.
//
// docs/fanout-internals.md defines the terms, the guarantees (P1 to P5) and the rules (R1 to R27)
// that the comments cite.
package home
