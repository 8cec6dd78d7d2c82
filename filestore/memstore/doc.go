// Package memstore keeps objects in memory, for tests and for a single process that needs no
// durable files.
//
//	store := memstore.Open()
//	_, err := store.WriteFile(ctx, "notes/today.txt", []byte("hello"), nil)
//
// It passes the same conformance suite as the other drivers and supports IfMatch. Its contents are
// lost when the process exits.
package memstore
