package centrifugojwt

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/golang-jwt/jwt/v5"

	"github.com/nines-go/nines/wsfanout"
	"github.com/nines-go/nines/wsfanout/wscentrifuge"
	"github.com/nines-go/nines/wsfanout/wscentrifuge/internal/clientid"
)

// A Verifier checks tokens. Use New to get one. It is safe for concurrent use.
type Verifier struct {
	key              any
	parser           *jwt.Parser
	audience, issuer string
}

// New returns a Verifier, or an error unless cfg has exactly one usable key.
func New(cfg Config) (*Verifier, error) {
	key, algorithms, err := cfg.key()
	if err != nil {
		return nil, fmt.Errorf("centrifugojwt: %w", err)
	}
	// The parser must accept an expired token, because a client gives up after a refusal.
	parser := jwt.NewParser(jwt.WithValidMethods(algorithms), jwt.WithoutClaimsValidation())
	return &Verifier{key, parser, cfg.Audience, cfg.Issuer}, nil
}

// Configure makes a hub accept connection tokens. It sets AuthenticateFrame and Refresh, and returns
// an error if cfg already has one of them or Authenticate. It also extends OnConnect, which first
// subscribes the token's channels.
//
// To add a check of your own, wrap both AuthenticateFrame and Refresh afterwards, and keep the
// [Claims] in Identity.Data.
func (v *Verifier) Configure(cfg *wsfanout.Config) error {
	if cfg.Authenticate != nil || cfg.AuthenticateFrame != nil || cfg.Refresh != nil {
		return errors.New("centrifugojwt: the hub already has Authenticate, AuthenticateFrame or Refresh: " +
			"leave them nil, and wrap the callbacks that Configure sets")
	}
	cfg.AuthenticateFrame, cfg.Refresh = v.authenticate, v.refresh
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

// parse checks everything but a token's kind and times.
func (v *Verifier) parse(token string) (*payload, error) {
	p := new(payload)
	_, err := v.parser.ParseWithClaims(token, p, func(*jwt.Token) (any, error) { return v.key, nil })
	switch {
	case err != nil:
		return nil, forbidden(err.Error())
	case v.audience != "" && !slices.Contains(p.Audience, v.audience):
		return nil, forbidden("the token is for another audience")
	case v.issuer != "" && p.Issuer != v.issuer:
		return nil, forbidden("the token is from another issuer")
	}
	return p, nil
}

func forbidden(cause string) error { return fmt.Errorf("%w: %s", wsfanout.ErrForbidden, cause) }

func (v *Verifier) authenticate(_ context.Context, token []byte) (wsfanout.Identity, error) {
	p, err := v.parse(string(token))
	if err != nil {
		return wsfanout.Identity{}, err
	}
	if p.Channel != "" {
		return wsfanout.Identity{}, forbidden(`a connection token must not have the claim "channel"`)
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
	id, err := v.authenticate(ctx, []byte(token))
	if err != nil || id.User != old.User { // The hub refuses another user.
		return id, err
	}
	before, after := claimsOf(old), claimsOf(id)
	if !slices.Equal(before.Channels, after.Channels) || !bytes.Equal(before.Info, after.Info) {
		// ErrForbidden would make the client give up.
		return wsfanout.Identity{}, errors.New("the token's channels or info have changed, so the client must reconnect")
	}
	return id, nil
}

func (v *Verifier) grant(ctx context.Context, _ wsfanout.Identity, token string) (wscentrifuge.Grant, error) {
	p, err := v.parse(token)
	if err != nil {
		return wscentrifuge.Grant{}, err
	}
	if p.Channel == "" {
		return wscentrifuge.Grant{}, forbidden(`a subscription token needs the claim "channel"`)
	}
	if p.Client != nil && p.Client != "" && p.Client != ctx.Value(clientid.Key{}) {
		return wscentrifuge.Grant{}, forbidden("the token is for another connection")
	}
	grant := wscentrifuge.Grant{User: p.Subject, Channel: p.Channel, Expires: p.expires(), Info: p.claims().Info}
	if !p.usable() {
		grant.UseBy = longAgo
	}
	return grant, nil
}
