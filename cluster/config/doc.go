// Package config keeps an application's configuration the same on every node of a cluster. It reads
// a struct from a JSON file and the environment, reports nodes that differ, and saves changes to
// all nodes. It suits settings that change a few times a day, and is neither a key-value store nor
// a vault.
//
//	store, err := config.Open(ctx, config.Config[Settings]{Path: "app.json", EnvPrefix: "APP_"})
//	...
//	err = store.Attach(node) // before node.Run
//	go store.Run(ctx)
//	limit := store.Get().Server.Limit
//	err = store.Save(ctx, func(s *Settings) error { s.Server.Limit = 200; return nil }, nil)
//
// The [guide] describes the input formats and failure handling.
//
// # Settings
//
// The fields of the struct are sections, and their fields are settings. Names follow encoding/json
// and ignore case. A tag holds a comma-separated list of options, and a section's options apply to
// all of its settings:
//
//	`nines:"local"`     specific to this node: not hashed, compared or sent
//	`nines:"secret"`    never shown, hashed or logged; compared using the cluster keys
//	`nines:"restart"`   used only at startup; Check reports a later change
//	`nines:"live"`      takes effect at once (the default); overrides a section's restart
//	`nines:"omitzero"`  not hashed while zero, so a new setting does not disturb a rolling upgrade
//	`nines:"lenient"`   a value of the wrong type is no error, but counts as an accepted name
//
// A field inside a setting can be secret too, and so can an embedded struct. If a type with a secret
// field encodes itself, its whole value is secret. A type that encodes a secret as a placeholder can be
// read from the file and the environment, but Save refuses to change its setting.
//
// An omitzero setting is also not hashed while its type, or that of a section around it, has a
// method Unused() bool that returns true. Use that, and lenient, for names that an earlier version
// accepted and ignored, which existing files may already set.
//
// The file overrides the defaults, and the environment overrides the file. APP_SERVER_LIMIT sets
// Server.Limit, and APP_SERVER_LIMIT_FILE names a file that holds its value.
//
// # Guarantees
//
// Invalid input never takes effect. All errors are reported together, and an unknown name comes
// with the nearest valid one. Values from the environment are never written to the file.
//
// Nodes with the same effective values have the same hash, however their files are formatted. A
// node with other values or secrets is red in the Status of its peers, but keeps serving.
//
// Save changes nothing if any live member would reject the change or cannot write its file. When it
// returns nil, every live member has the change. Concurrent Saves are applied one after the other.
// A node that was away catches up when it returns. A new node adopts the saved configuration, and
// Check reports each setting of its own file that this undoes although no Save had changed it.
//
// # Not guaranteed
//
// Nodes do not switch at the same instant. There is no quorum: if both sides of a partition save,
// one side's changes are lost. A Save overwrites edits to the file that were not reloaded. With
// InsecureNoKeys, secrets are not compared and are sent unencrypted.
//
// # Lifecycle and concurrency
//
// Open starts no goroutines. Run catches up with peers, watches the files and calls the OnChange
// functions. Cancelling its context stops it at once, so do not pass the context of
// signal.NotifyContext. Get keeps working after Shutdown. Validate and the function passed to Save
// must not wait for the Store. A Node can have one Store.
//
// # Limits
//
// The whole configuration must fit in one cluster message. Status tells apart 39 sections, and 7
// sections with secrets; it reports the rest as a group. The Store uses 3 of the Node's 16 tags. A
// slice, a map or a pointer to a struct is a single setting. The configuration is not stored in the
// database, and only one previous version is kept. A file may have at most 64 MiB. Objects and
// arrays from any source may be nested 256 levels deep, counted from the top of the file.
//
// [guide]: https://github.com/nines-go/nines/blob/main/docs/configuration.md
package config
