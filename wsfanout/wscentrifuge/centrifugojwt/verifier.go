package centrifugojwt

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/golang-jwt/jwt/v5"

	"github.com/nines-go/nines/wsfanout"
	"github.com/nines-go/nines/wsfanout/wscentrifuge"
	"github.com/nines-go/nines/wsfanout/wscentrifuge/internal/clientid"
)

// A Verifier checks tokens. Use New to get one. It is safe for concurrent use.
type Verifier struct {
	key              any // nil if there is a finder
	finder           *keyFinder
	parser           *jwt.Parser
	audience, issuer string
	log              *refusalLog
}

// A keyFinder holds Config.FindKeys. A function in the Verifier itself would make that incomparable.
type keyFinder struct {
	find func(context.Context, string) ([]any, error)
}

// New returns a Verifier, or an error unless cfg has exactly one usable key, or else FindKeys.
func New(cfg Config) (*Verifier, error) {
	key, err := cfg.key()
	if err != nil {
		return nil, fmt.Errorf("centrifugojwt: %w", err)
	}

	v := &Verifier{
		key:      key,
		audience: cfg.Audience,
		issuer:   cfg.Issuer,
		log:      newRefusalLog(cfg.Logger),
		// The parser must accept an expired token, because a client gives up after a refusal.
		parser: jwt.NewParser(jwt.WithoutClaimsValidation()),
	}
	if cfg.FindKeys != nil {
		v.finder = &keyFinder{cfg.FindKeys}
	}
	return v, nil
}

// Configure makes a hub accept connection tokens. It sets AuthenticateFrame and Refresh, and returns
// an error if cfg already has one of them or Authenticate. It also extends OnConnect, which first
// subscribes the token's channels.
//
// To add a check of your own, wrap both AuthenticateFrame and Refresh afterwards, and keep the
// [Claims] in Identity.Data. Pass an identity whose Expires is in the past on unchanged: it is a
// refusal that makes the client fetch another token.
func (v *Verifier) Configure(cfg *wsfanout.Config) error {
	if cfg.Authenticate != nil || cfg.AuthenticateFrame != nil || cfg.Refresh != nil {
		return errors.New("centrifugojwt: the hub already has Authenticate, AuthenticateFrame or Refresh: " +
			"leave them nil, and wrap the callbacks that Configure sets")
	}

	v.log.fallBackTo(cfg.Logger)
	cfg.AuthenticateFrame = v.authenticate
	cfg.Refresh = v.refresh

	next := cfg.OnConnect
	cfg.OnConnect = func(ctx context.Context, conn *wsfanout.Conn) error {
		err := conn.Subscribe(ctx, claimsOf(conn.Identity()).Channels...)
		if err != nil || next == nil {
			return err
		}
		return next(ctx, conn)
	}
	return nil
}

// Endpoint returns the configuration of an endpoint that accepts subscription tokens, and whose
// presence lists each connection with the info of its tokens.
func (v *Verifier) Endpoint() wscentrifuge.Config {
	return wscentrifuge.Config{
		VerifyToken: v.grant,
		ConnInfo:    func(id wsfanout.Identity) []byte { return claimsOf(id).Info },
	}
}

// claimsOf returns no claims for a connection that the program has authenticated in another way.
func claimsOf(id wsfanout.Identity) Claims {
	claims, _ := id.Data.(Claims)
	return claims
}

// errOutdated is the error for a token that cannot be verified, but says itself that it has
// expired. An SDK fetches another token only if it learns of the expiry.
var errOutdated error = lookupError{errors.New("the token has expired, and its key may have been retired")}

// parse checks everything but a token's kind and times. With errOutdated, it returns a payload that
// has only the unverified channel.
func (v *Verifier) parse(ctx context.Context, token string) (*payload, error) {
	p := new(payload)
	_, err := v.parser.ParseWithClaims(token, p, func(t *jwt.Token) (any, error) { return v.keysFor(ctx, t) })
	if err != nil {
		refused := v.refuseUnverified(err)
		if v.finder != nil && p.expired() && !errors.Is(err, jwt.ErrTokenMalformed) {
			return &payload{Channel: p.Channel}, errOutdated
		}
		return nil, refused
	}

	switch {
	case (v.audience != "" || len(p.Audience) > 0) && !slices.Contains(p.Audience, v.audience):
		return nil, v.log.forbid(refusedAudience)
	case v.issuer != "" && p.Issuer != v.issuer:
		return nil, v.log.forbid(refusedIssuer)
	case p.early():
		v.log.record(refusedEarly, "early_by", time.Until(p.NotBefore.Time).Round(time.Second))
	}

	p.raw, _ = v.parser.DecodeSegment(strings.Split(token, ".")[1]) // The parser has decoded it before.
	return p, nil
}

// refuseUnverified records an error of the parser, and returns the error for the hub.
func (v *Verifier) refuseUnverified(err error) error {
	if lookup, ok := errors.AsType[lookupError](err); ok {
		v.log.record(refusedLookup, "error", lookup.cause)
		return lookup
	}

	v.log.record(refusalOf(err))
	return forbidden(err.Error())
}

// authenticate is the hub's AuthenticateFrame.
func (v *Verifier) authenticate(ctx context.Context, token []byte) (wsfanout.Identity, error) {
	id, err := v.identify(ctx, string(token))
	if errors.Is(err, errOutdated) {
		return wsfanout.Identity{Expires: longAgo, Data: Claims{}}, nil
	}
	return id, err
}

// identify returns the identity of a connection token. If the token is expired or early, the
// identity has expired, which makes the client fetch another.
func (v *Verifier) identify(ctx context.Context, token string) (wsfanout.Identity, error) {
	p, err := v.parse(ctx, token)
	if err != nil {
		return wsfanout.Identity{}, err
	}
	if p.Channel != "" {
		return wsfanout.Identity{}, v.log.forbid(refusedHasChannel)
	}

	id := wsfanout.Identity{User: p.Subject, Expires: p.expires(), Data: p.claims()}
	if !p.usable() {
		id.Expires = longAgo
	}
	return id, nil
}

// refresh refuses a token that changes a claim which takes effect only when connecting. The
// connection then ends when its old token expires, and the client reconnects with the new claims.
func (v *Verifier) refresh(ctx context.Context, old wsfanout.Identity, token string) (wsfanout.Identity, error) {
	id, err := v.identify(ctx, token)
	if err != nil {
		return id, err
	}
	if id.User != old.User { // The hub refuses it.
		v.log.record(refusedUser)
		return id, nil
	}

	before := claimsOf(old)
	after := claimsOf(id)
	if !slices.Equal(before.Channels, after.Channels) || !bytes.Equal(before.Info, after.Info) {
		// ErrForbidden would make the client give up.
		return wsfanout.Identity{}, errors.New("the token's channels or info have changed, so the client must reconnect")
	}
	return id, nil
}

// grant is the endpoint's VerifyToken.
func (v *Verifier) grant(ctx context.Context, id wsfanout.Identity, token string) (wscentrifuge.Grant, error) {
	p, err := v.parse(ctx, token)
	if errors.Is(err, errOutdated) {
		return wscentrifuge.Grant{User: id.User, Channel: p.Channel, Expires: longAgo, UseBy: longAgo}, nil
	}
	if err != nil {
		return wscentrifuge.Grant{}, err
	}

	if p.Channel == "" {
		return wscentrifuge.Grant{}, v.log.forbid(refusedNoChannel)
	}
	if p.Client != nil && p.Client != "" && p.Client != ctx.Value(clientid.Key{}) {
		return wscentrifuge.Grant{}, v.log.forbid(refusedClient)
	}
	if p.Subject != id.User { // The endpoint refuses it.
		v.log.record(refusedUser)
	}

	grant := wscentrifuge.Grant{User: p.Subject, Channel: p.Channel, Expires: p.expires(), Info: p.claims().Info}
	if !p.usable() {
		grant.UseBy = longAgo
	}
	return grant, nil
}
