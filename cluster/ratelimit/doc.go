// Package ratelimit limits how often something happens per key, across all nodes. It counts in a
// table of the application's database, and needs no cluster node and no port.
//
//	limiter, err := ratelimit.Open(ctx, ratelimit.Config{DB: db}) // add it to nines.Config.Parts
//
//	limit := ratelimit.Limit{Key: "export " + userID, Max: 5, Interval: time.Minute}
//	result, err := limiter.Allow(ctx, limit)
//	if !result.Allowed {
//		...
//	}
//
// [Limiter.Middleware] limits HTTP requests, and [Limiter.Attempt] counts only failures, such as
// wrong passwords. [Limiter.Remaining] reads a count, and [Limiter.Reset] clears it. The guide is
// https://github.com/nines-go/nines/blob/main/docs/shared-state.md.
//
// # Guarantees
//
//   - With a Limit.Max of up to 100, all nodes together allow at most Max calls in any period of
//     Limit.Interval, by the database's clock.
//   - With a larger Max, the first call for a key opens a window of Interval, in which they allow at
//     most Max calls. The first call after it opens the next one.
//   - A Max below 500 is exact: no call is refused before Max calls were allowed.
//   - From 500 on, Allow takes tokens in batches of up to 2% of Max, and fewer for a key that the
//     node uses rarely. A call can be refused while each other node holds part of a batch, or
//     while its own node holds less than its Cost.
//   - A node that was refused a key refuses it from memory until the limit allows a call, or
//     until it learns of a Reset.
//   - With a Limit.Burst, those rules give way to these. All nodes share one token bucket, and each
//     call costs one statement at most. A node refuses calls from memory for up to a second, and
//     can do so for a round trip longer than the bucket is empty.
//   - Attempt runs its function only after the database has counted the call.
//
// # Not guaranteed
//
// With a Max above 100, or during an outage, the end of one window and the start of the next can
// together allow almost twice Max in a short time.
//
// # Failures
//
// If a statement fails or exceeds Config.Timeout, the node enforces each limit alone until the
// database responds again, so N nodes allow up to N times Max. Allow returns no error and does not
// wait meanwhile, whereas Attempt returns an error in place of allowing a call. The node keeps its
// own counts and the refusals that it knows of, both when the outage begins and when it ends,
// except that the database's bucket then replaces the node's. The tokens of a node that crashes are
// lost for that window.
//
// # Limits
//
// Keys may have any length, and only their hashes are stored. A node remembers Config.MaxKeys keys,
// which take less than 32 MiB by default.
package ratelimit
