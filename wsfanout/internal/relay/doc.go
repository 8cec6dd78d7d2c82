// Package relay is one hub's part of the protocol when a broker stores the topics. Like package
// home, it has no clock, goroutine or I/O.
//
// The broker keeps a log for each topic and numbers entries across all topics, so a number also
// tells when an entry was appended. An append names the entry that it follows and fails if that is
// not the last. The offsets of a topic's records therefore have no holes and no duplicates.
//
//   - A reader follows offsets. It reads missing records from the log, and reports a gap if the
//     broker has discarded them.
//   - The broker recognizes a repeated append by its ID, so a publish with an unknown outcome is
//     retried until the outcome is known.
//   - An empty topic has a position too: offset 0 and the number of the broker's newest entry. A
//     log's first record names the broker's oldest entry at that time. Brokers discard the oldest
//     entries first, so a client whose position is no older than that has missed nothing.
//   - A discarded log begins anew in its own epoch, and clients of the old one are told of a gap.
//
// Hubs of every version share one log, so the format of an entry must not change.
package relay
