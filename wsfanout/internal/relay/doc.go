// Package relay is one hub's part of the protocol when a broker stores the topics. Like package
// home, it has no clock, goroutine or I/O: each [Shard] of a [Node] outputs requests, and the hub
// sends them to the broker and passes the responses back.
//
// The broker keeps a log for each topic and numbers entries across all topics, so a number also
// shows when an entry was appended. An append names the entry that it follows and fails if that is
// not the last. The offsets of a topic's records therefore have no holes and no duplicates.
//
//   - A reader follows offsets. It reads missing records from the log, and reports a gap if the
//     broker has discarded them.
//   - The broker recognizes a repeated append by its ID, so a publish with an unknown outcome is
//     retried until the outcome is known.
//   - An empty topic has a position too: offset 0 and the number of the broker's newest entry. A
//     log's first record names the broker's oldest entry at that time, the log's floor. Brokers
//     discard the oldest entries first, so a client whose position is no older than the floor has
//     missed nothing.
//   - A discarded log restarts in a new epoch, and clients of the old one get a gap.
//
// An epoch consists of the ID of the broker's store and the number of the store's newest entry when
// the log was seen to be empty.
//
// A broker that assigns positions itself simplifies most of this; see sequenced.go.
//
// Each topic has two state machines: its feed (feed.go) reads the log for local
// clients, and its writer (publish.go) appends to it. The broker takes the place of the partition
// leader, so of the rules in docs/fanout-internals.md only those for clients apply (R19, R20).
//
// Hubs of every version share one log, so the format of an entry must not change.
package relay
