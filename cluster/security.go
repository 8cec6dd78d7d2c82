package cluster

import (
	"context"
	"fmt"

	"github.com/nines-go/nines/cluster/internal/seal"
	"github.com/nines-go/nines/cluster/internal/transport"
)

// secureTransport sets the fields of tc that decide which peers are admitted. It also starts the
// checks of this node's keys and certificate, which run until ctx ends.
func (n *Node) secureTransport(ctx context.Context, tc *transport.Config) error {
	switch {
	case n.cfg.InsecureSendPlaintext:
		tc.Plaintext = seal.SendPlaintext
	case n.cfg.InsecureAcceptPlaintext:
		tc.Plaintext = seal.AcceptPlaintext
	}
	if t := n.cfg.TLS; t != nil {
		id, err := n.tlsIdentity()
		if err != nil {
			return fmt.Errorf("cluster: %w", err)
		}
		tc.Identity = &id
		if t.GetRoots != nil || t.VerifyPeer != nil {
			n.run.spawn(func() { n.reverifyLinks(ctx) })
		}
	}
	logWeakKeys(n.log, n.keyring)
	for _, r := range n.cfg.rolloutReasons() {
		n.log.Warn("this node accepts unprotected peers", "reason", r.Text, "remedy", r.Remedy)
	}
	n.Judge(n.securityReasons)
	return nil
}

// securityReasons returns the findings about this node's keys and certificate.
func (n *Node) securityReasons(m Member) []Reason {
	if m.ID != n.ID() {
		return nil
	}
	reasons := n.cfg.rolloutReasons()
	if n.HasKey(make([]byte, KeySize)) {
		reasons = append(reasons, Reason{
			Code: CodeKeyless, Level: Amber, Remedy: weakKeyRemedy,
			Text: "this node accepts a weak key of all zeros: anyone who reaches its port can join",
		})
	}
	return reasons
}

// rolloutReasons reports the settings that admit unprotected peers while keys or TLS are being
// turned on. Each remedy is the next step.
func (c *Config) rolloutReasons() (reasons []Reason) {
	add := func(code, text, remedy string) {
		reasons = append(reasons, Reason{Code: code, Level: Amber, Text: text, Remedy: remedy})
	}
	switch {
	case c.InsecureSendPlaintext:
		add(CodeKeyless, "this node sends and accepts plaintext: anyone who reaches its port can join",
			"when all nodes have Keys, replace InsecureSendPlaintext with InsecureAcceptPlaintext")
	case c.InsecureAcceptPlaintext:
		add(CodeKeyless, "this node accepts plaintext: anyone who reaches its port can join",
			"when no node sends plaintext, clear InsecureAcceptPlaintext")
	}
	if c.TLS != nil && c.TLS.Optional {
		add(CodeCertificate, "this node accepts peers without a certificate: a key alone is enough to join",
			"when all nodes have TLS, clear TLS.Optional")
	}
	return reasons
}
