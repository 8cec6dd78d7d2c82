// Package s3store keeps a filestore.Store in a bucket of Amazon S3 or of a server that speaks S3.
//
// # Writing
//
// A content that ends within the first part goes up as one request, also when its size was unknown, with its SHA-256 in the signature: the server
// refuses what arrives damaged. A longer one goes up in parts, two of which are in memory at once, and becomes visible when the last request
// puts them together; an upload that fails is aborted. A content that does not fit into 10,000 parts is an error, never a shorter object.
// When the context ends the call returns, while the part that is on its way and the abort go on, for 10 s each at most. Close waits for them.
//
// # What is tried out
//
// Servers that speak S3 differ. Open writes a few objects below .nines/probe to see whether they can be written at all, whether conditional
// requests are obeyed, for single requests and for uploads in parts, and whether a key may be below another object. Store.Capabilities
// tells what was found; what a server would silently ignore is errors.ErrUnsupported.
//
// A response with status 200 to a copy, a listing or the completion of an upload counts only if it
// contains the result. Otherwise the request is retried like any server error.
//
// # MinIO and SeaweedFS
//
// Both servers accept the keys "a" and "a/b" together but list only one of them. Open detects this
// if the credentials may list the bucket. Capabilities.FlatKeys is then false, and creating the
// second key fails with filestore.ErrInvalidKey. The check costs each write one listing and one HEAD
// per parent folder, sent in parallel, and on SeaweedFS one more request. It is not atomic with the
// write, and for a signed upload it runs when the link is made.
//
// Pairs that are already in a bucket can still be read:
//
//   - MinIO hides "a/b" while "a" exists. RemovePrefix on a folder above them deletes both, and a
//     recursive call on "a/" returns an error. List, Zip, Copy and Verify on a folder above them
//     cannot detect "a/b": move "a" to another key before you migrate such a bucket.
//   - SeaweedFS turns "a" into a folder with content. While there are objects below it, bulk calls
//     report it as the invalid key "a/": copy its content to another key before you delete them.
//     Looking for such folders costs a listing one request per folder.
//
// MinIO ignores IfMatch on a missing object, so the driver checks for the object first. A Delete
// between that check and the write is not noticed.
//
// SeaweedFS reads a backslash as a slash: see Capabilities.LiteralBackslash. It does not list
// folders named ".uploads" or "*.versions", so new keys in them are refused, as are keys that end
// with a backslash.
//
// # Attributes
//
// Content type and metadata are S3's own, so other programs see them; a value of metadata outside ASCII is an encoded word (RFC 2047). The SHA-256
// is kept as metadata nines-sha256: it is known of objects of one part, and of larger ones whose PutOptions.SHA256 was given, else nil.
//
// Uploads in parts that a crash cut off cost room until they are aborted: give the bucket a lifecycle rule that aborts incomplete
// uploads after a day.
package s3store
