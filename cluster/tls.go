package cluster

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"time"

	"github.com/nines-go/nines/cluster/internal/seal"
)

// TLS enables mutual TLS on the streams between nodes. Each side presents a certificate in addition
// to proving a cluster key, so a stolen key is not enough to exchange messages. Datagrams, which
// carry only gossip and pings, are protected by the keys alone. Enable TLS on all nodes or on none;
// Optional lets a running cluster change from one to the other.
//
// The functions are called concurrently. They must return quickly and must not call the Node.
// [LoadTLS] builds a TLS from files.
type TLS struct {
	// Certificate returns this node's certificate chain and private key. It is called for each new
	// stream, so a renewed certificate needs no restart. It is also called every 2 seconds, so that
	// the status can report a certificate that expires soon or that peers refuse. It is required.
	Certificate func() (*tls.Certificate, error)

	// Roots holds the authorities that may sign the certificates of peers. Use an authority that
	// is dedicated to this cluster, or set Names. Exactly one of Roots and GetRoots is required.
	Roots *x509.CertPool

	// Names lists the subject alternative names that peers may have; one match is enough. An entry
	// is a DNS name or a URI, such as a SPIFFE ID. "*.example.org" and "spiffe://example.org/app/*"
	// match every name below them. By default a peer's certificate must be valid for its NodeName.
	Names []string

	// GetRoots returns the current authorities, so that they can be replaced without a restart.
	// Open links are verified again every 2 seconds and closed if they are no longer trusted. If
	// GetRoots fails after Run has started, the node logs the error and keeps the previous roots.
	GetRoots func() (*x509.CertPool, error)

	// VerifyPeer, if set, can reject a certificate that the roots accept, such as a revoked one.
	// It receives the verified chains, leaf first. It is called for each new stream, and every 2
	// seconds for each open link and for this node's own certificate. Any error disconnects the
	// peer, so consult a local list and not a service that can be unavailable.
	VerifyPeer func(chains [][]*x509.Certificate) error

	// Optional also admits peers that have a cluster key and run without TLS. To turn on TLS
	// without downtime, restart the nodes one by one with Optional, and then again without it. Two
	// nodes that both have TLS verify each other as usual. While Optional is set, a key alone is
	// enough to join, and the log and the status warn about it.
	Optional bool
}

// CodeCertificate is the Reason.Code for problems with this node's Config.TLS.
const CodeCertificate = "certificate"

// reverifyInterval is how often the certificates of open links are verified again.
const reverifyInterval = 2 * time.Second

func (t *TLS) validate(keys int, bad func(string, ...any)) {
	if t.Certificate == nil {
		bad("TLS.Certificate is nil; return this node's certificate, or leave TLS nil")
	}
	if t.Roots != nil && t.GetRoots != nil {
		bad("TLS.Roots and TLS.GetRoots are both set; clear one of them")
	}
	if t.Roots == nil && t.GetRoots == nil {
		bad("TLS.Roots is nil; give the authority of the nodes' certificates, or leave TLS nil")
	}
	if keys == 0 {
		bad("TLS is set without Keys; datagrams need a key: set Keys")
	}
}

// tlsIdentity converts Config.TLS and verifies this node's own certificate, so that Run reports a
// wrong one at once.
func (n *Node) tlsIdentity() (*seal.Identity, error) {
	t := n.cfg.TLS
	id := &seal.Identity{Name: n.cfg.NodeName, Certificate: t.Certificate, Verify: t.VerifyPeer, Names: t.Names, Optional: t.Optional}
	id.Roots = func() *x509.CertPool { return t.Roots }

	if t.GetRoots != nil {
		var err error
		id.Roots, err = keepLastGood(n.log, func() (*x509.CertPool, error) {
			pool, err := t.GetRoots()
			if err == nil && pool == nil { // crypto/x509 would trust the system's roots
				err = errors.New("the pool is nil; return the authorities of the nodes' certificates")
			}
			return pool, err
		})
		if err != nil {
			return id, fmt.Errorf("TLS.GetRoots: %w", err)
		}
	}

	if err := id.Check(); err != nil {
		return id, fmt.Errorf("peers would refuse TLS.Certificate: %w; use a certificate issued by Roots for NodeName %q, or for one of Names", err, n.cfg.NodeName)
	}
	return id, nil
}

// reverifyLinks closes links whose certificates are no longer trusted, until ctx ends.
func (n *Node) reverifyLinks(ctx context.Context) {
	tick := time.NewTicker(reverifyInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			if mesh := n.messenger.fastPath.Load(); mesh != nil {
				mesh.CloseUntrusted()
			}
		}
	}
}
