package seal

import (
	"crypto"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"
)

// Identity configures mutual TLS, in which both ends present a certificate that chains to Roots.
// Name, Certificate and Roots are required.
type Identity struct {
	// Name is the name that this process gives to its peers. It has at most 255 bytes.
	Name string
	// Certificate is called for each stream, so that the certificate can be renewed.
	Certificate func() (*tls.Certificate, error)
	// Roots is called for each verification. It must not return nil.
	Roots func() *x509.CertPool
	// Verify may reject a certificate that Roots accepts.
	Verify func(chains [][]*x509.Certificate) error
	// Names lists the DNS names and URIs for which a peer's certificate may be issued. Patterns
	// such as "*.example.org" are allowed. If Names is empty, the certificate must be valid for the
	// name that the peer gives.
	Names []string
	// Optional admits peers that have no Identity. Peers that have one are verified as usual.
	Optional bool

	validity atomic.Pointer[Validity]
}

// WithIdentity enables mutual TLS. It must be called before Client and Server. Without keys,
// streams remain plaintext.
func (s *Streams) WithIdentity(id *Identity) { s.identity = id }

// usesCertificates reports whether a stream needs certificates, given whether the peer has shown
// that it has an Identity.
func (s *Streams) usesCertificates(peerHasIdentity bool) bool {
	return s.identity != nil && (peerHasIdentity || !s.identity.Optional)
}

// certificate returns the certificate that this process presents.
func (s *Streams) certificate() (*tls.Certificate, error) {
	if s.identity == nil {
		return &s.cert, nil
	}
	c, err := s.identity.Certificate()
	if err == nil && c == nil {
		err = errors.New("the Certificate function returned nil")
	}
	if err != nil {
		return nil, fmt.Errorf("%w: this process has no certificate: %w", ErrCertificate, err)
	}
	return c, nil
}

// verifyChain checks that the peer has presented a certificate that chains to Roots at the given
// time.
func (id *Identity) verifyChain(state tls.ConnectionState, at time.Time) error {
	if len(state.PeerCertificates) == 0 {
		return fmt.Errorf("%w: the peer presented no certificate", ErrCertificate)
	}

	chains, err := id.chains(state.PeerCertificates, at)
	if err != nil {
		return fmt.Errorf("%w: the peer's certificate is not signed by a trusted authority (or the peer runs without certificates): %w", ErrCertificate, err)
	}
	if id.Verify != nil {
		if err := id.Verify(chains); err != nil {
			return fmt.Errorf("%w: VerifyPeer: %w", ErrCertificate, err)
		}
	}
	return nil
}

// chains returns the chains from the first of the presented certificates to Roots that are valid at
// the given time.
func (id *Identity) chains(presented []*x509.Certificate, at time.Time) ([][]*x509.Certificate, error) {
	opts := x509.VerifyOptions{
		Roots:         id.Roots(),
		Intermediates: x509.NewCertPool(),
		CurrentTime:   at,
		KeyUsages:     []x509.ExtKeyUsage{x509.ExtKeyUsageAny}, // a node is both client and server
	}
	for _, c := range presented[1:] {
		opts.Intermediates.AddCert(c)
	}
	return presented[0].Verify(opts)
}

// verifyName checks that cert is issued for the peer. The caller must call verifyChain first.
func (id *Identity) verifyName(cert *x509.Certificate, name string) error {
	if len(id.Names) == 0 {
		if err := cert.VerifyHostname(name); err != nil {
			return fmt.Errorf("%w: the peer calls itself %.80q: %w", ErrCertificate, name, err)
		}
		return nil
	}

	var uris []string
	for _, u := range cert.URIs {
		uris = append(uris, u.String())
	}
	for _, pattern := range id.Names {
		names := cert.DNSNames
		matches := matchesDNS
		if strings.Contains(pattern, ":") {
			names = uris
			matches = matchesURI
		}
		if slices.ContainsFunc(names, func(name string) bool { return matches(pattern, name) }) {
			return nil
		}
	}

	return fmt.Errorf("%w: the peer's certificate is for %.200q, which matches none of the names %q",
		ErrCertificate, slices.Concat(cert.DNSNames, uris), id.Names)
}

// matchesDNS reports whether name equals pattern, or is below a pattern that begins with "*.".
func matchesDNS(pattern, name string) bool {
	pattern = strings.ToLower(pattern)
	name = strings.ToLower(name)
	if below, ok := strings.CutPrefix(pattern, "*"); ok && strings.HasPrefix(below, ".") {
		return strings.HasSuffix(name, below) && len(name) > len(below)
	}
	return pattern == name
}

// matchesURI reports whether uri equals pattern, or is below a pattern that ends with "/*".
func matchesURI(pattern, uri string) bool {
	if parent, ok := strings.CutSuffix(pattern, "/*"); ok {
		rest, below := strings.CutPrefix(uri, parent+"/")
		return below && rest != "" && !slices.Contains(strings.Split(rest, "/"), "..")
	}
	return pattern == uri
}

// Check returns the error for which peers with the same configuration would refuse this process's
// certificate. It also updates the result of Validity.
func (id *Identity) Check() error {
	c, err := id.Certificate()
	if err != nil {
		return err
	}
	if c == nil || len(c.Certificate) == 0 {
		return errors.New("there is none")
	}

	var presented []*x509.Certificate
	for _, der := range c.Certificate {
		x, err := x509.ParseCertificate(der)
		if err != nil {
			return err
		}
		presented = append(presented, x)
	}

	leaf := presented[0]
	id.validity.Store(&Validity{Leaf: leaf, Limit: id.firstToExpire(presented)})
	if !isKeyOf(leaf, c.PrivateKey) {
		return errors.New("its private key belongs to another certificate")
	}
	if err := id.verifyChain(tls.ConnectionState{PeerCertificates: presented}, time.Now()); err != nil {
		return err
	}
	return id.verifyName(leaf, id.Name)
}

func isKeyOf(cert *x509.Certificate, key crypto.PrivateKey) bool {
	signer, isSigner := key.(crypto.Signer)
	public, canCompare := cert.PublicKey.(interface{ Equal(crypto.PublicKey) bool })
	return isSigner && canCompare && public.Equal(signer.Public())
}

// Validity describes the certificate of this process.
type Validity struct {
	Leaf  *x509.Certificate
	Limit *x509.Certificate // the first certificate of Leaf's chain to expire, which may be Leaf
}

// Validity describes the latest certificate that Check could parse. It is nil before that.
func (id *Identity) Validity() *Validity { return id.validity.Load() }

// firstToExpire returns the certificate that limits the validity of the longest-lived chain. If no
// chain is valid, it considers those that were valid when the leaf was issued, in order to find an
// authority that has expired since.
func (id *Identity) firstToExpire(presented []*x509.Certificate) *x509.Certificate {
	byExpiry := func(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) }
	issued := slices.MaxFunc(presented, func(a, b *x509.Certificate) int { return a.NotBefore.Compare(b.NotBefore) })

	for _, at := range []time.Time{time.Now(), issued.NotBefore} {
		chains, _ := id.chains(presented, at)
		var limits []*x509.Certificate
		for _, chain := range chains {
			limits = append(limits, slices.MinFunc(chain, byExpiry))
		}
		if len(limits) > 0 {
			return slices.MaxFunc(limits, byExpiry)
		}
	}
	return slices.MinFunc(presented, byExpiry)
}
