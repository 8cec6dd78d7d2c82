// Package s3store keeps a filestore.Store in a bucket of Amazon S3 or a compatible server.
//
//	store, err := s3store.Open(ctx, s3store.Config{Bucket: "app-files", Region: "eu-west-1"})
//
// The [reference] has a table of providers and an IAM policy.
//
// # Writing
//
// Content of up to one part is sent in one request. Longer content is sent two parts at a time and
// becomes visible when the upload is completed. A failed upload is aborted. If the context ends,
// the call returns, while the parts in flight and the abort get up to 10 s each. Close waits for
// them.
//
// # Feature detection
//
// Open writes and removes a few objects below .nines/probe to test conditional writes, checksums,
// server-side copies and the handling of keys. Store.Capabilities reports the results. An option
// that the server would ignore fails with errors.ErrUnsupported. A read-only store cannot run these
// tests, so it chooses its way of listing by the Server header, or else by a few requests before
// its first listing.
//
// A response with status 200 to a copy, a listing or the completion of an upload counts only if it
// contains the result. Otherwise the request is retried like any server error.
//
// Reads return the stored bytes, also of an object with a Content-Encoding. If a response has no
// length, the driver finds it with further requests, or fails if a proxy has changed the content.
//
// # MinIO and SeaweedFS
//
// Both servers accept the keys "a" and "a/b" together but list only one of them. Open detects this
// if the credentials may list the bucket. Capabilities.FlatKeys is then false, and creating the
// second key fails with filestore.ErrInvalidKey. The check costs each write one listing and one
// HEAD per parent folder, sent in parallel, and one more request on SeaweedFS or with IfAbsent. It
// is not atomic with the write, and for a signed upload it runs when the link is made.
// Config.NoNestingCheck turns it off.
//
// Pairs that are already in a bucket can still be read:
//
//   - MinIO hides "a/b" while "a" exists. RemovePrefix on a folder above them deletes both, and a
//     recursive call on "a/" returns an error. List, Zip, Copy and Verify on a folder above them
//     cannot detect "a/b": move "a" to another key before you migrate such a bucket, or name the
//     keys in filestore.CopyOptions.Keys. Capabilities.HidesKeys marks such a server.
//   - SeaweedFS turns "a" into a folder with content. While there are objects below it, bulk calls
//     report it as the invalid key "a/": copy its content to another key before you delete them.
//     Looking for such folders costs a listing one request per folder.
//
// MinIO ignores IfMatch on a missing object, and a proxy can lose its refusal of an outdated write,
// so the driver checks the object and its version first. A Delete between that check and the write
// is not noticed. The [reference] has the settings for a proxy.
//
// SeaweedFS reads a backslash as a slash, so `a\b` and "a/b" are one object, which is listed as
// "a/b" and can be read under both keys. The metadata nines-put records a key with a backslash, and
// writing the object under another spelling fails with filestore.ErrInvalidKey. So does deleting it
// under another spelling than the recorded or the listed one. The check costs each write one HEAD
// and is not atomic with the write. An object of another program belongs to its listed name, from
// which Store.Move can give it to the other. An object of release 0.1.0 has no known spelling, so
// the first write under either one replaces it. A signed upload cannot have a key with a backslash.
//
// New keys that a server would not list are refused: on SeaweedFS those in folders named ".uploads"
// or "*.versions" and those that end with a backslash, and on MinIO those with a segment that ends
// with "__XLDIR__".
//
// # Attributes
//
// The content type, HTTP headers and metadata are stored as S3's own, so other programs see them.
// Metadata outside ASCII is stored as encoded words (RFC 2047). The metadata nines-sha256 holds the
// checksum of an object that fits into one part or was written with PutOptions.SHA256.
//
// [reference]: https://github.com/nines-go/nines/blob/main/docs/reference/filestore.md
package s3store
