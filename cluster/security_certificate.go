package cluster

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nines-go/nines/cluster/internal/seal"
)

// A certificate is reported during the last tenth of its lifetime, but no earlier than
// maxExpiryNotice before it expires. Tools that renew certificates do so before that point.
const maxExpiryNotice = 30 * 24 * time.Hour

// certificateWatch reports problems with this node's certificate. Open links outlive the
// certificate that authenticated them, so such a problem would otherwise appear only when a link
// has to reconnect. No finding makes the node unready, because its links still work and the other
// nodes probably have the same problem.
type certificateWatch struct {
	id        *seal.Identity
	log       *slog.Logger
	peers     func() []Member // those with a direct link
	handshake func(ctx context.Context, id string) error

	finding atomic.Pointer[Reason] // nil if there is no problem

	// Only run uses these.
	leaf        *x509.Certificate
	unconfirmed []Member // the peers that were linked when leaf appeared, and have not accepted it
}

// reasons returns the current finding, if any.
func (w *certificateWatch) reasons() []Reason {
	if r := w.finding.Load(); r != nil {
		return []Reason{*r}
	}
	return nil
}

// run checks the certificate from when running is closed until ctx ends.
func (w *certificateWatch) run(ctx context.Context, running <-chan struct{}) {
	w.leaf = w.id.Validity().Leaf
	w.report(expiryFinding(w.id.Validity(), time.Now()))
	select {
	case <-running:
	case <-ctx.Done():
		return
	}

	tick := time.NewTicker(reverifyInterval)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			w.report(w.check(ctx))
		case <-ctx.Done():
			return
		}
	}
}

// report stores a finding, and logs it if its level is new.
func (w *certificateWatch) report(r *Reason) {
	old := w.finding.Swap(r)
	if r != nil && (old == nil || old.Level != r.Level) {
		w.log.Warn("the certificate needs attention", "reason", r.Text, "remedy", r.Remedy)
	}
}

// check returns the most serious finding about the certificate, or nil.
func (w *certificateWatch) check(ctx context.Context) *Reason {
	err := w.id.Check()
	validity := w.id.Validity()
	expiry := expiryFinding(validity, time.Now())

	switch {
	case err != nil && expiry != nil && expiry.Level == Red:
		return expiry
	case err != nil:
		return &Reason{
			Code:   CodeCertificate,
			Level:  Red,
			Text:   fmt.Sprintf("this node cannot open new links, because peers would refuse its certificate: %v", err),
			Remedy: "install a certificate that the roots accept, for this node's name or for one of TLS.Names",
		}
	}

	if !validity.Leaf.Equal(w.leaf) {
		w.leaf = validity.Leaf
		w.unconfirmed = w.peers()
	}
	if names := w.confirm(ctx); len(names) > 0 {
		return &Reason{
			Code:   CodeCertificate,
			Level:  Red,
			Text:   "this node's new certificate is refused by " + strings.Join(names, ", "),
			Remedy: "add its authority and its name to the TLS configuration of those nodes, or restore the previous certificate",
		}
	}

	return expiry
}

// confirm presents the certificate to the peers that have not accepted it, and returns the names of
// those that refuse it. Their roots or names may differ from this node's.
func (w *certificateWatch) confirm(ctx context.Context) (refusedBy []string) {
	if len(w.unconfirmed) == 0 {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, reverifyInterval)
	defer cancel()
	peers := slices.DeleteFunc(w.peers(), func(m Member) bool {
		return !slices.ContainsFunc(w.unconfirmed, func(u Member) bool { return u.ID == m.ID })
	})

	errs := make([]error, len(peers))
	var wg sync.WaitGroup
	for i, m := range peers {
		wg.Go(func() { errs[i] = w.handshake(ctx, m.ID) })
	}
	wg.Wait()

	w.unconfirmed = nil
	for i, m := range peers {
		if errs[i] != nil {
			w.unconfirmed = append(w.unconfirmed, m)
		}
		if errors.Is(errs[i], seal.ErrOwnCertificate) {
			refusedBy = append(refusedBy, m.Name)
		}
	}
	return refusedBy
}

// expiryFinding reports a certificate that has expired or is about to, and otherwise returns nil.
func expiryFinding(v *seal.Validity, now time.Time) *Reason {
	subject := "this node's certificate"
	remedy := "renew the certificate; no restart is needed"
	if !v.Limit.Equal(v.Leaf) {
		subject = fmt.Sprintf("the authority %.80q of this node's certificate", v.Limit.Subject)
		remedy = "add a new authority on all nodes, and then replace their certificates; no restart is needed"
	}

	end := v.Limit.NotAfter
	at := end.UTC().Format(time.DateTime) + " UTC"
	r := &Reason{Code: CodeCertificate, Remedy: remedy}

	switch {
	case now.After(end):
		r.Level = Red
		r.Text = subject + " expired at " + at + ": links that break cannot reconnect"
	case end.Sub(now) < min(end.Sub(v.Limit.NotBefore)/10, maxExpiryNotice):
		r.Level = Amber
		r.Text = subject + " expires at " + at
	default:
		return nil
	}
	return r
}
