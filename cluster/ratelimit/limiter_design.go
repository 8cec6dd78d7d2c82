package ratelimit

// This file describes how the package is organized. It has no code.
//
// A statement for every call would let a flood of requests reach the database. Limiter.take
// therefore consults memory first, which can refuse a call, pay it from a batch, or decide alone
// during an outage. Only otherwise does it send one statement, whose result memory then records.
//
// # Terms
//
//   - A rule is a Limit with its key replaced by the name of its row.
//   - A rule slides if its Max is at most 100, and its row then lists the latest calls. A rule
//     with a Burst is a bucket instead. The row of any other rule counts the tokens of a window.
//   - A token is the permission for one call. A batch is several that a node takes at once, and a
//     grant is the database's response to a request for them.
//   - A pending token belongs to an Attempt that is in flight. To settle it is to keep it counted or
//     to return it.
//   - During an outage, a node decides alone, by its own count. Attempt returns such a token unused.
//
// # Files
//
//	limiter.go     Config, Open, Run, Check and Stats
//	allow.go       Limit, Allow and Attempt, and take, which connects memory and the database
//	middleware.go  Middleware, and the functions that name a client
//	remaining.go   Remaining
//	reset.go       Reset, and how other nodes learn of it
//	memory.go      what a node knows of each rule, and the decisions that need no I/O
//	database.go    the limit on statements in flight, timeouts and outages
//	sql.go         the statements for windows, and the differences between dialects
//	sliding.go     the statements for sliding rules
//	bucket.go      the statements and the decisions for buckets
