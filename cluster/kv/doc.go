// Package kv keeps small values that all nodes share, such as one-time tokens, sign-in state and
// sessions, in a table of the application's database.
//
//	store, err := kv.Open(ctx, kv.Config{DB: db}) // add it to nines.Config.Parts
//
//	err = store.Set(ctx, "reset "+token, []byte(userID), time.Hour)
//	value, err := store.Take(ctx, "reset "+token) // on any node; one caller gets the value
//	cookieKey, err := store.Secret(ctx, "cookies", 32)
//
// It needs no cluster node and no port. The guide is
// https://github.com/nines-go/nines/blob/main/docs/shared-state.md.
//
// # Guarantees
//
//   - Each call is atomic and runs on the master, so it sees every earlier call of any node.
//   - Values expire by the database's clock. No call sees a value that had expired when its
//     statement began, whether or not the row has been deleted.
//   - Keys and values are arbitrary bytes, and compare byte for byte on every database.
//
// # Failures
//
// Nothing is cached. During a database outage every call returns an error other than [ErrNotFound].
// A write that returns an error may have taken effect, so a Take that fails may have used up the
// value. Values are as durable as the database: a failover that loses commits can restore a value
// that was taken.
//
// # Limits
//
// A key has at most 1,024 bytes and a value at most 1 MiB. Values and secrets are not encrypted.
package kv
