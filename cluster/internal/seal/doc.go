// Package seal authenticates and encrypts the traffic between the processes of a cluster. Each
// datagram is sealed separately, and a stream is authenticated once, in its handshake. Both are
// bound to the cluster name, so that two clusters that share a key stay apart.
//
// # Keys
//
// A key has 32 bytes. The first key of a list seals datagrams, and any key of the list opens them.
// A stream needs one key that both sides have. A running cluster can therefore replace a key in
// three steps, each on all nodes: append the new key, move it to the front, and remove the old key.
// With an empty list, datagrams and streams are plaintext and only the cluster name is compared. A
// key is never used directly; each purpose derives its own key from it.
// [Plaintext] lets a running cluster change from no keys to keys.
//
// # Datagrams
//
// Datagrams use AES-256-GCM, which also authenticates the sender's ID, salt and sequence number.
// NewDatagrams draws a fresh salt, from which the sender's key is derived. The sequence number
// alone can therefore serve as the nonce, even if a process restarts under the same ID. [Datagrams]
// assigns the numbers itself, because a repeated nonce would compromise the key.
//
// A receiver keeps a window of 1,024 sequence numbers for each sender. It drops a datagram that it
// has already accepted, that is older than the window, or that comes from an earlier process with
// the same ID. The window is kept in memory, and a datagram does not name its receiver. A recorded
// datagram is therefore accepted once by any process that has not seen it and whose window has not
// passed it, including a newly started process. Streams cannot be replayed.
//
// # Streams
//
// Streams use TLS 1.3 with a self-signed certificate that each process generates and no peer
// verifies, so operators have no certificates to manage. Inside TLS, each side proves that it has a
// cluster key by sending an HMAC-SHA256 of its role, the cluster name and keying material exported
// from this TLS connection. Only the two ends of the connection know that material, which also
// defeats a man in the middle. A wrong key and a wrong cluster give different errors.
//
// With an [Identity], streams are mutual TLS and a key alone is not enough. Each side must also
// present a certificate that chains to the given roots, and is issued for its own name or for one
// in a list. Certificates are verified after the TLS handshake, so that both sides learn the reason
// for a refusal.
//
// A client learns that the server has an Identity from its request for a certificate, and a server
// learns it from the name that follows the client's proofs. With [Identity.Optional], a process
// omits the certificate checks for a peer that shows neither.
//
// SetKeys takes effect at once for datagrams, but only for new streams. [Streams.Trusts] identifies
// the open streams whose key or certificate is no longer accepted.
package seal
