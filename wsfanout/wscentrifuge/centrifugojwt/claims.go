package centrifugojwt

import (
	"encoding/json"
	"maps"
	"slices"
	"time"

	"github.com/golang-jwt/jwt/v5"
)

// Claims is the Identity.Data of a connection. Do not modify its slices.
type Claims struct {
	Channels []string        // the server-side subscriptions, from "subs" or else "channels", sorted
	Info     []byte          // what presence shows, from "b64info" or else "info"
	Meta     json.RawMessage // the claim "meta", which other clients never see
	Raw      json.RawMessage // all verified claims as a JSON object, such as a provider's permissions
}

// A payload holds the claims of either kind of token. As in Centrifugo, names match in any case.
type payload struct {
	jwt.RegisteredClaims
	Channel    string              `json:"channel"` // set only in a subscription token
	Client     any                 `json:"client"`  // in a connection token, the application's own claim
	ExpireAt   *int64              `json:"expire_at"`
	Channels   []string            `json:"channels"`
	Subs       map[string]struct{} `json:"subs"`
	Info       json.RawMessage     `json:"info"`
	BinaryInfo []byte              `json:"b64info"`
	Meta       json.RawMessage     `json:"meta"`

	raw []byte
}

// claims chooses between the two forms of the channels and of the info.
func (p *payload) claims() Claims {
	channels := slices.Values(p.Channels)
	if len(p.Subs) > 0 {
		channels = maps.Keys(p.Subs)
	}
	info := p.Info
	if len(p.BinaryInfo) > 0 {
		info = p.BinaryInfo
	}
	return Claims{Channels: slices.Compact(slices.Sorted(channels)), Info: info, Meta: p.Meta, Raw: p.raw}
}

// longAgo is the expiry that makes a client fetch another token. The zero time would mean never.
var longAgo = time.Unix(0, 0)

// maxClockSkew is how far an issuer's clock may be ahead. Issuers often set "nbf" to their own time,
// so each token that a refused client fetched would be early too. It does not apply to "exp".
const maxClockSkew = 30 * time.Second

// usable reports whether a client may present the token now.
func (p *payload) usable() bool { return !p.expired() && !p.early() }

func (p *payload) expired() bool { return p.ExpiresAt != nil && !time.Now().Before(p.ExpiresAt.Time) }

func (p *payload) early() bool {
	return p.NotBefore != nil && time.Until(p.NotBefore.Time) > maxClockSkew
}

// expires returns when the token's access ends, or the zero time for never.
func (p *payload) expires() time.Time {
	switch {
	case p.ExpireAt != nil && *p.ExpireAt > 0:
		return time.Unix(*p.ExpireAt, 0)
	case p.ExpireAt == nil && p.ExpiresAt != nil:
		return p.ExpiresAt.Time
	}
	return time.Time{}
}
