// Package filestore stores files under keys, with the same behavior in a shared directory
// (dirstore), an S3 bucket (s3store), the database (sqlstore) or memory (memstore). The modules
// azurestore and gcsstore add Azure Blob Storage and Google Cloud Storage.
//
//	store, err := dirstore.Open(ctx, dirstore.Config{Dir: "/mnt/nas/app"})
//	if err != nil {
//		return err
//	}
//	defer store.Close()
//
//	key := "uploads/" + id + "/" + filestore.KeyFromName(name)
//	_, err = store.Put(ctx, key, body, &filestore.PutOptions{ContentType: "image/png", Filename: name})
//	...
//	r, object, err := store.Get(ctx, key, nil)
//
// In a cluster, run a [Proof] on every node to check that all of them see the same store. [Copy]
// migrates a store and [Verify] finds damaged files. Package filehttp serves downloads, the module
// filetus accepts resumable uploads, and mirror keeps unpacked bundles on each node's disk.
// Package filestoretest has the conformance suite for a [Driver] of your own, and fault injection.
//
// The [guide] compares the drivers. The [reference] covers providers, permissions and backups.
//
// # Guarantees
//
//   - Put is atomic and durable. A reader sees the old object or the new one, never a part. A Put
//     that fails or is cancelled changes nothing, unless that happens during its last step: then
//     the complete new object may be visible.
//   - If the source returns an error, including io.ErrUnexpectedEOF, or does not match
//     PutOptions.Size or SHA256, nothing is stored.
//   - Of concurrent calls with IfAbsent or the same IfMatch, on any nodes, one succeeds.
//   - Append undoes no acknowledged write of its key, be it an Append, Put, Copy, Move or Delete.
//     A call that is overtaken returns ErrPrecondition.
//   - A conditional write that returns fs.ErrExist, ErrPrecondition or ErrBusy has stored nothing.
//     If a lost response leaves that open, the error is none of these.
//   - A download that is cut resumes from its offset. It never mixes two versions, and never
//     ends early without an error.
//   - Attributes belong to the content that they are returned with.
//   - No key leads out of its store, its Sub view or its bucket prefix.
//   - No call gives damaged content a new checksum, and Copy never replaces a copy with it.
//   - Move never loses the object, even if both keys name one file.
//   - List, RemovePrefix, Zip, Copy and Verify handle every file or name it in their error. They
//     ignore pipes, sockets, devices, empty folders and dangling links, which hold no data.
//   - Calls return within 100 ms after their context ends, even if the source or the storage hangs.
//     A Delete may still take effect later.
//
// # Not guaranteed
//
//   - Move may leave both objects after a crash. A listing is not a snapshot.
//   - Bulk calls cannot find keys that the server does not list. See Capabilities.HidesKeys.
//   - Copy does not read objects that it skips, unless CopyOptions.Reread is set. Run Verify on the
//     target after an interruption.
//   - A rename and a copy inside an S3 server do not read the content, so they find no damage.
//   - In a directory, an Append can overwrite the result of a write that stalls for two seconds in
//     its last step. That write returns an error. A Move to that key then keeps its object under
//     the old key.
//   - Stat on a network file system may be as old as its attribute cache. Get is always current.
//   - The store cannot detect a disk or server that confirms a write and then drops it.
//
// # Failures
//
// A full, throttled or unreachable storage fails the calls that need it, and the store recovers by
// itself. [Proof.Check] reports such a fault as a warning. Only the wrong store makes a node
// unready. Its calls then return [ErrNotShared].
//
// # Lifecycle and concurrency
//
// Stores and proofs are safe for concurrent use. Stop a Proof with Shutdown, then close its Store.
//
// # Limits
//
// A key has at most 1,024 bytes, a segment 200, and the metadata of an object 1,900. Streams take
// constant memory. So do listings, except that dirstore holds up to 64 MiB of names for each folder
// that it is in. They are tested with 5 GiB and with 100,000 objects in a folder. Bulk calls keep
// the names of omitted files in memory. Copy also keeps the keys that it replaces or deletes, and
// about 100 bytes for each object without a checksum. There are no locks and no client-side
// encryption.
//
// [guide]: https://github.com/nines-go/nines/blob/main/docs/filestore.md
// [reference]: https://github.com/nines-go/nines/blob/main/docs/reference/filestore.md
package filestore
