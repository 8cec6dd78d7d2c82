package seal

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"strings"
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
}

// WithIdentity enables mutual TLS. It must be called before Client and Server. Without keys,
// streams remain plaintext.
func (s *Streams) WithIdentity(id Identity) { s.identity = &id }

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
	opts := x509.VerifyOptions{
		Roots: id.Roots(), Intermediates: x509.NewCertPool(), CurrentTime: at,
		KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageAny}, // a node is both client and server
	}
	for _, c := range state.PeerCertificates[1:] {
		opts.Intermediates.AddCert(c)
	}
	chains, err := state.PeerCertificates[0].Verify(opts)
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
		names, matches := cert.DNSNames, matchesDNS
		if strings.Contains(pattern, ":") {
			names, matches = uris, matchesURI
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
	pattern, name = strings.ToLower(pattern), strings.ToLower(name)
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
// certificate.
func (id *Identity) Check() error {
	c, err := id.Certificate()
	if err != nil {
		return err
	}
	if c == nil || len(c.Certificate) == 0 {
		return errors.New("there is none")
	}
	leaf, err := x509.ParseCertificate(c.Certificate[0])
	if err != nil {
		return err
	}
	state := tls.ConnectionState{PeerCertificates: []*x509.Certificate{leaf}}
	for _, der := range c.Certificate[1:] {
		if x, err := x509.ParseCertificate(der); err == nil {
			state.PeerCertificates = append(state.PeerCertificates, x)
		}
	}
	if err := id.verifyChain(state, time.Now()); err != nil {
		return err
	}
	return id.verifyName(leaf, id.Name)
}
