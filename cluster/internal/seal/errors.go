package seal

import (
	"errors"
	"fmt"
)

// Errors of Client, Server and Open.
var (
	// ErrKey means that the two sides have no key in common, or that only one of them has keys.
	ErrKey = errors.New("no key in common")
	// ErrCluster means that the other side belongs to a cluster with another name.
	ErrCluster = errors.New("another cluster")
	// ErrCertificate means that one side has an Identity, and that the certificate of either side
	// is missing, untrusted or issued for another name.
	ErrCertificate = errors.New("certificate refused")
	// ErrOwnCertificate is the ErrCertificate of a client whose certificate the server has refused.
	ErrOwnCertificate = fmt.Errorf("%w: the peer refused this node's certificate", ErrCertificate)
	// ErrReplay is returned by Open for a datagram that was already accepted or is too old to
	// check.
	ErrReplay = errors.New("datagram repeated or too old")
	// ErrFormat means that the received bytes do not follow this protocol.
	ErrFormat = errors.New("not of this protocol")
)
