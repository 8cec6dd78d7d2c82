package seal

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"math/big"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"github.com/nines-go/nines/cluster/internal/slack"
)

// HandshakeTimeout bounds Client and Server.
const HandshakeTimeout = 5 * time.Second

const (
	streamMagic = "nines1"
	proofSize   = sha256.Size
	maxKeys     = 16

	statusOK          = 0
	statusKey         = 1
	statusCluster     = 2
	statusPlain       = 3 // sent without TLS: only one side has keys
	statusCertificate = 4 // the client's certificate is refused

	flagNamed = 0x80 // set in the count of proofs if the process's name follows them
)

// Streams authenticates and encrypts the streams of one process. It is safe for concurrent use.
type Streams struct {
	cluster string
	keys    atomic.Pointer[[][]byte]
	cert    tls.Certificate

	identity  *Identity // if nil, certificates are not verified
	plaintext Plaintext
}

// NewStreams returns the Streams of one process. Without keys, streams are plaintext.
func NewStreams(cluster string, keys [][]byte) (*Streams, error) {
	if len(cluster) > 255 {
		return nil, fmt.Errorf("seal: cluster name has %d bytes; use at most 255", len(cluster))
	}

	s := &Streams{cluster: cluster}
	if err := s.SetKeys(keys); err != nil {
		return nil, err
	}

	cert, err := selfSigned()
	if err != nil {
		return nil, fmt.Errorf("seal: certificate: %w", err)
	}
	s.cert = cert
	return s, nil
}

// SetKeys replaces the keys for new streams. Open streams are not affected.
func (s *Streams) SetKeys(keys [][]byte) error {
	if err := checkKeys(keys); err != nil {
		return err
	}
	if len(keys) > maxKeys {
		return fmt.Errorf("seal: %d keys; use at most %d", len(keys), maxKeys)
	}

	keys = slices.Clone(keys)
	s.keys.Store(&keys)
	return nil
}

// Client performs the dialer's side of the handshake and returns the protected connection. It takes
// ownership of conn and closes it on failure. The error wraps ErrKey, ErrCluster, ErrCertificate or
// ErrFormat if that is the cause. Closing the result does not wait for the peer, so unread data may
// be lost.
func (s *Streams) Client(ctx context.Context, conn net.Conn) (net.Conn, error) {
	return s.runHandshake(ctx, conn, s.client)
}

// Server is like Client for the side that accepted conn.
func (s *Streams) Server(ctx context.Context, conn net.Conn) (net.Conn, error) {
	return s.runHandshake(ctx, conn, s.server)
}

// runHandshake runs one side of the handshake within HandshakeTimeout, and closes conn on failure.
func (s *Streams) runHandshake(ctx context.Context, conn net.Conn, do func(context.Context, net.Conn, [][]byte) (net.Conn, error)) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, HandshakeTimeout+slack.Of(conn))
	defer cancel()

	stop := context.AfterFunc(ctx, func() { conn.Close() })
	out, err := do(ctx, conn, *s.keys.Load())
	if !stop() && err == nil {
		err = context.Cause(ctx)
	}

	if err != nil {
		conn.Close()
		if ctx.Err() != nil && !isRefusal(err) {
			err = fmt.Errorf("no response to the handshake: %w", context.Cause(ctx))
		}
		return nil, fmt.Errorf("seal: %w", err)
	}
	return out, nil
}

// isRefusal reports whether err rejects the peer, as opposed to an I/O error or a timeout.
func isRefusal(err error) bool {
	return errors.Is(err, ErrKey) || errors.Is(err, ErrCluster) || errors.Is(err, ErrFormat) || errors.Is(err, ErrCertificate)
}

// client performs the dialer's side of the handshake. After TLS, it sends streamMagic, the cluster
// name, a count, one proof for each key and, with an Identity, its name. The server responds with
// streamMagic, its cluster name, a status, the proof of one common key and, with an Identity, its
// name. Strings have a one-byte length prefix.
func (s *Streams) client(ctx context.Context, conn net.Conn, keys [][]byte) (net.Conn, error) {
	if len(keys) == 0 || s.plaintext == SendPlaintext {
		return conn, s.plainClient(conn)
	}

	own, err := s.certificate()
	if err != nil {
		return nil, err
	}
	requested := false // only a server with an Identity requests a certificate
	tc := tls.Client(conn, &tls.Config{
		MinVersion: tls.VersionTLS13,
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			requested = true
			return own, nil
		},
		InsecureSkipVerify:          true, // the proof of a key below authenticates this connection
		SessionTicketsDisabled:      true,
		DynamicRecordSizingDisabled: true,
	})
	exporter, err := handshake(ctx, tc)
	if err != nil {
		return nil, err
	}

	// Send a proof for each key.
	msg := append([]byte(streamMagic), byte(len(s.cluster)))
	msg = append(msg, s.cluster...)
	mutual := s.usesCertificates(requested)
	if mutual {
		if err := s.identity.verifyChain(tc.ConnectionState(), time.Now()); err != nil {
			tc.Write(append(msg, 0)) // a count of zero proofs signals the refusal
			return nil, err
		}
		msg = append(msg, byte(len(keys))|flagNamed)
	} else {
		msg = append(msg, byte(len(keys)))
	}
	for _, k := range keys {
		msg = append(msg, proof(k, "client", s.cluster, exporter)...)
	}
	if mutual {
		msg = append(append(msg, byte(len(s.identity.Name))), s.identity.Name...)
	}
	if _, err := tc.Write(msg); err != nil {
		return nil, err
	}

	status, cluster, err := readStatus(tc)
	if err != nil {
		return nil, err
	}
	if status == statusKey {
		return nil, fmt.Errorf("%w: the peer refused all %d keys of this process", ErrKey, len(keys))
	}
	if status == statusCertificate {
		return nil, ErrOwnCertificate
	}

	var theirs [proofSize]byte
	if _, err := io.ReadFull(tc, theirs[:]); err != nil {
		return nil, err
	}

	common := slices.IndexFunc(keys, func(k []byte) bool {
		return hmac.Equal(theirs[:], proof(k, "server", cluster, exporter))
	})
	if common < 0 {
		return nil, fmt.Errorf("%w: the peer did not prove a cluster key", ErrKey)
	}
	if status != statusOK || cluster != s.cluster {
		return nil, fmt.Errorf("%w: the peer belongs to %q, this process to %q", ErrCluster, cluster, s.cluster)
	}

	if mutual {
		name, err := readString(tc)
		if err != nil {
			return nil, err
		}
		if err := s.identity.verifyName(tc.ConnectionState().PeerCertificates[0], name); err != nil {
			return nil, err
		}
	}
	return newStream(tc, conn, keys[common], mutual), nil
}

// server performs the acceptor's side of the handshake that client describes.
func (s *Streams) server(ctx context.Context, conn net.Conn, keys [][]byte) (net.Conn, error) {
	if len(keys) == 0 {
		return conn, s.plainServer(conn)
	}

	if s.plaintext != RefusePlaintext {
		peeked, err := peek(conn)
		if err != nil {
			return nil, err
		}
		if peeked.first[0] == streamMagic[0] {
			return conn, s.plainServer(peeked)
		}
		conn = peeked
	}

	own, err := s.certificate()
	if err != nil {
		return nil, err
	}
	cfg := &tls.Config{
		MinVersion:                  tls.VersionTLS13,
		Certificates:                []tls.Certificate{*own},
		SessionTicketsDisabled:      true,
		DynamicRecordSizingDisabled: true,
	}
	if s.identity != nil {
		cfg.ClientAuth = tls.RequestClientCert // verified below, so that a refusal can be reported
	}

	tc := tls.Server(conn, cfg)
	exporter, err := handshake(ctx, tc)
	if errors.Is(err, ErrKey) {
		conn.Write(append([]byte(streamMagic), 0, statusPlain))
	}
	if err != nil {
		return nil, err
	}

	cluster, err := readMagicCluster(tc)
	if err != nil {
		return nil, err
	}
	var n [1]byte
	if _, err := io.ReadFull(tc, n[:]); err != nil {
		return nil, err
	}
	count := n[0] &^ flagNamed
	isNamed := n[0]&flagNamed != 0
	switch {
	case n[0] == 0:
		return nil, fmt.Errorf("%w: the peer at %v refused this node's certificate", ErrCertificate, conn.RemoteAddr())
	case count == 0 || count > maxKeys:
		return nil, fmt.Errorf("%w: %d proofs", ErrFormat, count)
	}

	proofs := make([]byte, int(count)*proofSize)
	if _, err := io.ReadFull(tc, proofs); err != nil {
		return nil, err
	}
	name := ""
	if isNamed {
		if name, err = readString(tc); err != nil {
			return nil, err
		}
	}

	// Find a key that both sides have, and respond.
	var common []byte
	for _, k := range keys {
		want := proof(k, "client", cluster, exporter)
		for p := range slices.Chunk(proofs, proofSize) {
			if common == nil && hmac.Equal(p, want) {
				common = k
			}
		}
	}
	status := byte(statusOK)
	mutual := s.usesCertificates(isNamed)
	switch {
	case common == nil: // reveal nothing else, not even the cluster name
		tc.Write(append([]byte(streamMagic), 0, statusKey))
		return nil, fmt.Errorf("%w: the peer at %v proved none of the %d keys of this process", ErrKey, conn.RemoteAddr(), len(keys))
	case cluster != s.cluster:
		status = statusCluster
	case mutual || isNamed:
		if err := s.verifyClient(tc.ConnectionState(), name); err != nil {
			tc.Write(append([]byte(streamMagic), 0, statusCertificate))
			return nil, fmt.Errorf("the peer at %v: %w", conn.RemoteAddr(), err)
		}
	}

	msg := append([]byte(streamMagic), byte(len(s.cluster)))
	msg = append(msg, s.cluster...)
	msg = append(msg, status)
	msg = append(msg, proof(common, "server", s.cluster, exporter)...)
	if mutual {
		msg = append(append(msg, byte(len(s.identity.Name))), s.identity.Name...)
	}
	if _, err := tc.Write(msg); err != nil {
		return nil, err
	}
	if status != statusOK {
		return nil, fmt.Errorf("%w: the peer at %v belongs to %q, this process to %q", ErrCluster, conn.RemoteAddr(), cluster, s.cluster)
	}
	return newStream(tc, conn, common, mutual), nil
}

// verifyClient checks the certificate of a client that has proven a key.
func (s *Streams) verifyClient(state tls.ConnectionState, name string) error {
	if s.identity == nil {
		return fmt.Errorf("%w: the peer requires a certificate, and this node has none", ErrCertificate)
	}
	if err := s.identity.verifyChain(state, time.Now()); err != nil {
		return err
	}
	return s.identity.verifyName(state.PeerCertificates[0], name)
}

// handshake completes the TLS handshake and returns the keying material to which proofs are bound.
func handshake(ctx context.Context, tc *tls.Conn) (exporter []byte, err error) {
	if err := tc.HandshakeContext(ctx); err != nil {
		if plain, ok := errors.AsType[tls.RecordHeaderError](err); ok {
			if string(plain.RecordHeader[:]) == streamMagic[:len(plain.RecordHeader)] {
				return nil, fmt.Errorf("%w: the peer runs without keys, this process with", ErrKey)
			}
			return nil, fmt.Errorf("%w: no TLS from the peer", ErrFormat)
		}
		return nil, fmt.Errorf("tls: %w", err)
	}

	state := tc.ConnectionState()
	return state.ExportKeyingMaterial("EXPORTER-nines-stream-1", nil, 32)
}

// plainClient performs the dialer's side of a handshake without keys, which only compares the
// cluster names.
func (s *Streams) plainClient(conn net.Conn) error {
	msg := append([]byte(streamMagic), byte(len(s.cluster)))
	if _, err := conn.Write(append(msg, s.cluster...)); err != nil {
		return err
	}

	status, cluster, err := readStatus(conn)
	switch {
	case errors.Is(err, ErrFormat) || (err == nil && status == statusPlain):
		return fmt.Errorf("%w: this process runs without keys, the peer with (or it is another program)", ErrKey)
	case err != nil:
		return err
	case status != statusOK || cluster != s.cluster:
		return fmt.Errorf("%w: the peer belongs to %q, this process to %q", ErrCluster, cluster, s.cluster)
	}
	return nil
}

// plainServer performs the acceptor's side of the handshake of plainClient.
func (s *Streams) plainServer(conn net.Conn) error {
	cluster, err := readMagicCluster(conn)
	if errors.Is(err, ErrFormat) {
		// Consume the rest of the peer's TLS greeting, because the peer may not read the response
		// until its own write has completed.
		conn.Read(make([]byte, 4096))
		conn.Write(append([]byte(streamMagic), 0, statusPlain))
		return fmt.Errorf("%w: this process runs without keys, the peer at %v with (or it is another program)", ErrKey, conn.RemoteAddr())
	} else if err != nil {
		return err
	}

	status := byte(statusOK)
	if cluster != s.cluster {
		status = statusCluster
	}
	msg := append([]byte(streamMagic), byte(len(s.cluster)))
	msg = append(msg, s.cluster...)
	if _, err := conn.Write(append(msg, status)); err != nil {
		return err
	}
	if status != statusOK {
		return fmt.Errorf("%w: the peer at %v belongs to %q, this process to %q", ErrCluster, conn.RemoteAddr(), cluster, s.cluster)
	}
	return nil
}

// readMagicCluster reads streamMagic and the cluster name that follows it.
func readMagicCluster(r io.Reader) (string, error) {
	var head [len(streamMagic) + 1]byte
	if _, err := io.ReadFull(r, head[:len(streamMagic)]); err != nil {
		return "", err
	}
	if string(head[:len(streamMagic)]) != streamMagic {
		return "", ErrFormat
	}

	if _, err := io.ReadFull(r, head[len(streamMagic):]); err != nil {
		return "", err
	}
	name := make([]byte, head[len(streamMagic)])
	_, err := io.ReadFull(r, name)
	return string(name), err
}

func readString(r io.Reader) (string, error) {
	var n [1]byte
	if _, err := io.ReadFull(r, n[:]); err != nil {
		return "", err
	}
	b := make([]byte, n[0])
	_, err := io.ReadFull(r, b)
	return string(b), err
}

func readStatus(r io.Reader) (status byte, cluster string, err error) {
	if cluster, err = readMagicCluster(r); err != nil {
		return 0, "", err
	}
	var b [1]byte
	_, err = io.ReadFull(r, b[:])
	return b[0], cluster, err
}

// proof returns the HMAC with which the side in the given role shows that it has key.
func proof(key []byte, role, cluster string, exporter []byte) []byte {
	derived := hmac.New(sha256.New, key)
	derived.Write([]byte("nines stream 1"))
	h := hmac.New(sha256.New, derived.Sum(nil))
	h.Write([]byte{byte(len(role))})
	h.Write([]byte(role))
	h.Write([]byte{byte(len(cluster))})
	h.Write([]byte(cluster))
	h.Write(exporter)
	return h.Sum(nil)
}

// stream is an authenticated TLS connection. Its Close closes the underlying connection without a
// close_notify alert, which would block on a peer that does not read. The protocols on a stream
// detect truncation by their own framing.
type stream struct {
	*tls.Conn
	raw    net.Conn
	key    [sha256.Size]byte // hash of the key that was proven
	opened time.Time
	mutual bool // the peer's certificate was verified
}

func newStream(tc *tls.Conn, raw net.Conn, key []byte, mutual bool) stream {
	return stream{tc, raw, sha256.Sum256(key), time.Now(), mutual}
}

// Trusts reports whether the key and certificate that authenticated c are still accepted. Plain
// streams are trusted while there are no keys, or plaintext is accepted.
func (s *Streams) Trusts(c net.Conn) bool {
	keys := *s.keys.Load()
	t, ok := c.(stream)
	if !ok {
		return len(keys) == 0 || s.plaintext != RefusePlaintext
	}

	// Expiry alone does not end a stream: a missed renewal would split the whole cluster at once.
	justVerified := time.Since(t.opened) < time.Second
	if t.mutual && !justVerified && s.identity.verifyChain(t.ConnectionState(), t.opened) != nil {
		return false
	}
	return slices.ContainsFunc(keys, func(k []byte) bool { return sha256.Sum256(k) == t.key })
}

func (s stream) Close() error { return s.raw.Close() }

func selfSigned() (tls.Certificate, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return tls.Certificate{}, err
	}

	template := &x509.Certificate{
		SerialNumber: big.NewInt(1),
		NotBefore:    time.Unix(0, 0), // the validity is never checked
		NotAfter:     time.Unix(1<<33, 0),
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return tls.Certificate{}, err
	}
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}, nil
}
