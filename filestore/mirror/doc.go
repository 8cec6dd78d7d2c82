// Package mirror distributes extensions through a filestore.Store to a directory on every node.
//
//	m, err := mirror.New(mirror.Config{Store: store, Cluster: node, Dir: "/var/lib/app/extensions"})
//	go m.Run(ctx)
//	_, err = m.Install(ctx, "weather", "1.4.0", bundle, nil)
//	err = m.SetEnabled(ctx, "weather", true)
//
// A bundle is a gzip-compressed tar archive. Install, Remove and SetEnabled work on any node. List
// reports where this node has unpacked each extension, and Dir has a symbolic link named after each
// ID. The package does not run extensions or interpret their files.
//
// # Guarantees
//
//   - An extension appears on a node whole or not at all, even after a crash. An upgrade is atomic.
//     Open files of the old version stay readable, and its folder is kept for a minute.
//   - Only regular files and folders are unpacked, within the limits of Config. An archive with a
//     link, a device, a duplicate name or a path outside its folder is refused, both by Install and
//     by each node.
//   - Each node verifies the bundle's SHA-256. With Config.Keys, it also verifies a signature over
//     the ID, version and checksum.
//   - Nodes see a change within Config.Interval, or at once with a Cluster. A node that was offline
//     catches up when it returns.
//   - An upgrade keeps the enabled state. A new extension is disabled, and so is one that is
//     installed after Remove or that InstallOptions.IsUpgrade does not count as an upgrade.
//   - While the store is unavailable, each node keeps its extensions, also across restarts.
//
// # Not guaranteed
//
// Nodes do not switch versions at the same moment. Of two concurrent installations of one ID, one
// wins; on a store without IfMatch, the other gets no error. Signatures do not stop someone with
// write access to the store from restoring an older signed version. Changes that other programs
// make in Dir are not detected.
//
// # Failures
//
// If the store is unreachable, a bundle is damaged or unreadable, or Dir is full or read-only, the
// previous version stays in use, Check returns a warning, and the Mirror retries. After a crash
// during Install, all nodes have either the old or the new version, and the next Install or Remove
// deletes leftover objects. Partly unpacked files are deleted at the next start.
//
// # Lifecycle and concurrency
//
// Run returns nil when its context ends or Shutdown is called. Install, Remove and SetEnabled also
// work before Run. All methods are safe for concurrent use. Only one Mirror may use a Dir.
//
// # Limits
//
// By default a bundle may have 256 MiB, and unpack to 10,000 files and 1 GiB. An ID has 1 to 64 of
// the characters a-z, 0-9, ".", "_" and "-".
package mirror
