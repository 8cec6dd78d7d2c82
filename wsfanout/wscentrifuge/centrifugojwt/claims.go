package centrifugojwt

import (
	"encoding/json"
	"fmt"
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
}

// A payload holds the claims of either kind of token.
type payload struct {
	jwt.RegisteredClaims
	Claims
	channel  string // set only in a subscription token
	expireAt *int64
}

// UnmarshalJSON matches names exactly. With struct tags, an application's own claim "Channels" would
// subscribe the client.
func (p *payload) UnmarshalJSON(text []byte) error {
	var all map[string]json.RawMessage
	if err := json.Unmarshal(text, &all); err != nil {
		return err
	}
	var subs map[string]struct{}
	for name, field := range map[string]any{
		"sub": &p.Subject, "aud": &p.Audience, "iss": &p.Issuer,
		"exp": &p.ExpiresAt, "nbf": &p.NotBefore, "expire_at": &p.expireAt,
		"channel": &p.channel, "channels": &p.Channels, "subs": &subs, "b64info": &p.Info, "meta": &p.Meta,
	} {
		if all[name] == nil {
			continue
		}
		if err := json.Unmarshal(all[name], field); err != nil {
			return fmt.Errorf("claim %q: %w", name, err)
		}
	}
	if len(p.Info) == 0 {
		p.Info = all["info"]
	}
	if len(subs) > 0 {
		p.Channels = slices.Collect(maps.Keys(subs))
	}
	slices.Sort(p.Channels)
	p.Channels = slices.Compact(p.Channels)
	return nil
}

// longAgo is the expiry that makes a client fetch another token. The zero time would mean never.
var longAgo = time.Unix(0, 0)

// usable reports whether a client may present the token now.
func (p *payload) usable() bool {
	now := time.Now()
	return (p.ExpiresAt == nil || now.Before(p.ExpiresAt.Time)) &&
		(p.NotBefore == nil || !now.Before(p.NotBefore.Time))
}

// expires returns when the token's access ends, or the zero time for never.
func (p *payload) expires() time.Time {
	switch {
	case p.expireAt != nil && *p.expireAt > 0:
		return time.Unix(*p.expireAt, 0)
	case p.expireAt == nil && p.ExpiresAt != nil:
		return p.ExpiresAt.Time
	}
	return time.Time{}
}
