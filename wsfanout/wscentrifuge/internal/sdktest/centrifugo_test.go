package sdktest

// This recipe accepts the HMAC tokens that an application issues for Centrifugo. Copy it, and use it so:
//
//	tokens := centrifugoTokens(secret)
//	hub, err := wsfanout.New(wsfanout.Config{
//		AuthenticateFrame: tokens.login, Refresh: tokens.refresh, OnConnect: subscribeClaimed,
//	})
//	endpoint := wscentrifuge.Config{VerifyToken: tokens.grant, ConnInfo: claimedInfo}.Handler(hub)
//
// If other services share the secret, also check Audience and Issuer in parse.

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/golang-jwt/jwt/v5"

	"github.com/nines-go/nines/wsfanout"
	"github.com/nines-go/nines/wsfanout/wscentrifuge"
)

type centrifugoClaims struct {
	jwt.RegisteredClaims
	Channel  string              `json:"channel"` // only in a subscription token
	Channels []string            `json:"channels"`
	Subs     map[string]struct{} `json:"subs"` // replaces Channels; the options are ignored
	Info     json.RawMessage     `json:"info"`
	B64Info  []byte              `json:"b64info"`
	ExpireAt *int64              `json:"expire_at"` // when the access ends, if not with the token; 0 for never
}

type centrifugoTokens []byte

// parse accepts an expired token, because the hub then makes the client fetch a new one.
func (secret centrifugoTokens) parse(token string) (c centrifugoClaims, expires time.Time, err error) {
	_, err = jwt.ParseWithClaims(token, &c, func(*jwt.Token) (any, error) { return []byte(secret), nil },
		jwt.WithValidMethods([]string{"HS256", "HS384", "HS512"}), jwt.WithoutClaimsValidation())
	switch now := time.Now(); {
	case err != nil || len(secret) == 0:
		return c, expires, wsfanout.ErrForbidden
	case c.NotBefore != nil && now.Before(c.NotBefore.Time):
		return c, expires, jwt.ErrTokenNotValidYet // The client retries.
	case c.ExpiresAt != nil && (c.ExpireAt == nil || !now.Before(c.ExpiresAt.Time)):
		expires = c.ExpiresAt.Time
	case c.ExpireAt != nil && *c.ExpireAt > 0:
		expires = time.Unix(*c.ExpireAt, 0)
	}
	if len(c.B64Info) > 0 {
		c.Info = c.B64Info
	}
	if len(c.Subs) > 0 {
		c.Channels = slices.Collect(maps.Keys(c.Subs))
	}
	return c, expires, nil
}

func (secret centrifugoTokens) login(_ context.Context, token []byte) (wsfanout.Identity, error) {
	c, expires, err := secret.parse(string(token))
	if c.Channel != "" {
		err = wsfanout.ErrForbidden
	}
	return wsfanout.Identity{User: c.Subject, Expires: expires, Data: c}, err
}

// refresh refuses a token that changes a claim which is read only when connecting. The connection
// then ends when its old token expires, and the client reconnects with the new claims. If you read
// other claims in OnConnect or ConnInfo, compare them here too.
func (secret centrifugoTokens) refresh(ctx context.Context, old wsfanout.Identity, token string) (wsfanout.Identity, error) {
	id, err := secret.login(ctx, []byte(token))
	if err != nil || id.User != old.User { // The hub refuses another user.
		return id, err
	}
	set := func(channels []string) []string { return slices.Compact(slices.Sorted(slices.Values(channels))) }
	before, after := old.Data.(centrifugoClaims), id.Data.(centrifugoClaims)
	if !slices.Equal(set(before.Channels), set(after.Channels)) || !bytes.Equal(before.Info, after.Info) {
		// ErrForbidden would make the client give up.
		return id, errors.New("the token's channels or info have changed, so the client must reconnect")
	}
	return id, nil
}

func (secret centrifugoTokens) grant(_ context.Context, _ wsfanout.Identity, token string) (wscentrifuge.Grant, error) {
	c, expires, err := secret.parse(token)
	return wscentrifuge.Grant{User: c.Subject, Channel: c.Channel, Expires: expires, Info: c.Info}, err
}

func subscribeClaimed(ctx context.Context, c *wsfanout.Conn) error {
	return c.Subscribe(ctx, c.Identity().Data.(centrifugoClaims).Channels...)
}

func claimedInfo(id wsfanout.Identity) []byte { return id.Data.(centrifugoClaims).Info }
