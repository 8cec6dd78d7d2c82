package centrifugojwt_test

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/base64"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/golang-jwt/jwt/v5"
	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/wsfanout"
	"github.com/nines-go/nines/wsfanout/wscentrifuge"
	"github.com/nines-go/nines/wsfanout/wscentrifuge/centrifugojwt"
)

type claims = jwt.MapClaims

var secret = []byte("a secret of at least thirty-two bytes")

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func sign(c claims) string {
	return must(jwt.NewWithClaims(jwt.SigningMethodHS256, c).SignedString(secret))
}

// A server has the callbacks of a Verifier.
type server struct {
	t        *testing.T
	hub      wsfanout.Config
	endpoint wscentrifuge.Config
}

func newServer(t *testing.T, cfg centrifugojwt.Config) server {
	tokens := must(centrifugojwt.New(cfg))
	s := server{t: t, endpoint: tokens.Endpoint()}
	require.NoError(t, tokens.Configure(&s.hub))
	require.ErrorContains(t, tokens.Configure(&s.hub), "already has")
	return s
}

func (s server) connect(token string) (wsfanout.Identity, error) {
	return s.hub.AuthenticateFrame(s.t.Context(), []byte(token))
}

func (s server) subscribe(token string) (wscentrifuge.Grant, error) {
	return s.endpoint.VerifyToken(s.t.Context(), wsfanout.Identity{}, token)
}

func (s server) refuses(_ any, err error) {
	s.t.Helper()
	require.ErrorIs(s.t, err, wsfanout.ErrForbidden)
}

func TestNewNeedsOneUsableKey(t *testing.T) {
	for _, cfg := range []centrifugojwt.Config{
		{}, {Secret: []byte{}}, {Secret: []byte("-----BEGIN PUBLIC KEY-----")},
		{Secret: secret, PublicKey: make(ed25519.PublicKey, ed25519.PublicKeySize)},
		{PublicKey: secret}, {PublicKey: (*rsa.PublicKey)(nil)}, {PublicKey: &ecdsa.PublicKey{}},
		{PublicKey: ed25519.PublicKey{}}, {Secret: secret, FindKeys: finds(nil).FindKeys},
	} {
		_, err := centrifugojwt.New(cfg)
		require.ErrorContains(t, err, "centrifugojwt: Config.", "%+v", cfg)
	}
}

func TestKeyFixesTheAlgorithm(t *testing.T) {
	rsaKey := must(rsa.GenerateKey(rand.Reader, 2048))
	on := func(c elliptic.Curve) any { return must(ecdsa.GenerateKey(c, rand.Reader)) }
	keys := map[string]any{
		"HS256": secret, "HS384": secret, "HS512": secret,
		"RS256": rsaKey, "RS384": rsaKey, "RS512": rsaKey, "PS256": rsaKey,
		"ES256": on(elliptic.P256()), "ES384": on(elliptic.P384()), "ES512": on(elliptic.P521()),
		"EdDSA": ed25519.NewKeyFromSeed(secret[:ed25519.SeedSize]), "none": jwt.UnsafeAllowNoneSignatureType,
	}
	for _, valid := range [][]string{
		{"HS256", "HS384", "HS512"}, {"RS256", "RS384", "RS512"}, {"ES256"}, {"ES384"}, {"ES512"}, {"EdDSA"},
	} {
		cfg, wrongSecret := centrifugojwt.Config{Secret: secret}, secret[1:]
		if private, ok := keys[valid[0]].(crypto.Signer); ok {
			cfg = centrifugojwt.Config{PublicKey: private.Public()}
			wrongSecret = must(x509.MarshalPKIXPublicKey(cfg.PublicKey))
		}

		found := cfg.PublicKey
		if found == nil {
			found = secret
		}
		for _, cfg := range []centrifugojwt.Config{cfg, finds(nil, found)} {
			s := newServer(t, cfg)
			s.refuses(s.connect(must(jwt.New(jwt.SigningMethodHS256).SignedString(wrongSecret))))
			for name, key := range keys {
				_, err := s.connect(must(jwt.New(jwt.GetSigningMethod(name)).SignedString(key)))
				require.Equal(t, slices.Contains(valid, name), err == nil, "%s with a key for %s: %v", name, valid, err)
			}
		}
	}
}

func TestKindAudienceAndIssuer(t *testing.T) {
	s := newServer(t, centrifugojwt.Config{Secret: secret, Audience: "chat", Issuer: "shop"})
	connection := sign(claims{"aud": "chat", "iss": "shop", "channels": []string{"room"}})
	subscription := sign(claims{"aud": []string{"mail", "chat"}, "iss": "shop", "channel": "room"})
	id := must(s.connect(connection))
	must(s.subscribe(subscription))
	s.refuses(s.connect(""))
	s.refuses(s.connect(subscription))
	s.refuses(s.hub.Refresh(t.Context(), id, subscription))
	s.refuses(s.subscribe(connection))
	for _, c := range []claims{
		{"aud": "chat"}, {"iss": "shop"}, {"aud": "mail", "iss": "shop"}, {"aud": "chat", "iss": "bank"},
		{"aud": "chat", "iss": "shop", "sub": 7}, {"aud": "chat", "iss": "shop", "b64info": "?"},
	} {
		s.refuses(s.connect(sign(c)))
		c["channel"] = "room"
		s.refuses(s.subscribe(sign(c)))
	}
}

func TestTokenWithAnAudienceNeedsTheOption(t *testing.T) {
	s := newServer(t, centrifugojwt.Config{Secret: secret})
	must(s.connect(sign(claims{"sub": "ann"})))
	s.refuses(s.connect(sign(claims{"sub": "ann", "aud": "mail"})))
	s.refuses(s.subscribe(sign(claims{"sub": "ann", "aud": []string{"mail"}, "channel": "room"})))
}

func TestTimes(t *testing.T) {
	s := newServer(t, centrifugojwt.Config{Secret: secret})
	later, never := time.Now().Add(time.Hour).Unix(), time.Time{}.Unix()
	for _, c := range []struct {
		claims  claims
		expires int64
		usable  bool
	}{
		{claims{}, never, true},
		{claims{"exp": later, "nbf": 1}, later, true},
		{claims{"exp": later, "expire_at": later + 1}, later + 1, true},
		{claims{"exp": later, "expire_at": 0}, never, true},
		{claims{"exp": 0}, 0, false},
		{claims{"exp": never}, never, false},
		{claims{"exp": 1, "expire_at": later}, later, false},
		{claims{"exp": 1, "expire_at": 0}, never, false},
		{claims{"nbf": later}, never, false},
	} {
		id := must(s.connect(sign(c.claims)))
		c.claims["channel"] = "room"
		grant := must(s.subscribe(sign(c.claims)))
		require.Equal(t, c.expires, grant.Expires.Unix(), c)
		if c.usable {
			require.Equal(t, c.expires, id.Expires.Unix(), c)
			require.Zero(t, grant.UseBy, c)
		} else {
			require.Zero(t, id.Expires.Unix(), c)
			require.Zero(t, grant.UseBy.Unix(), c)
		}
	}
}

func TestIssuersClockMayBeAhead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServer(t, centrifugojwt.Config{Secret: secret})
		now := time.Now().Unix()
		for _, c := range []struct {
			ahead, left int64 // seconds until nbf and exp
			usable      bool
		}{
			{2, 600, true}, {30, 600, true}, {31, 600, false},
			{-600, 1, true}, {-600, 0, false}, {2, -1, false},
		} {
			token := claims{"iat": now + c.ahead, "nbf": now + c.ahead, "exp": now + c.left}
			var expires int64
			if c.usable {
				expires = now + c.left
			}

			id := must(s.connect(sign(token)))
			require.Equal(t, expires, id.Expires.Unix(), c)
			require.Equal(t, id, must(s.hub.Refresh(t.Context(), id, sign(token))), c)

			token["channel"] = "room"
			grant := must(s.subscribe(sign(token)))
			require.Equal(t, now+c.left, grant.Expires.Unix(), c)
			require.Equal(t, c.usable, grant.UseBy.IsZero(), c)
		}
	})
}

func TestClaims(t *testing.T) {
	s := newServer(t, centrifugojwt.Config{Secret: secret})
	require.Equal(t,
		wsfanout.Identity{User: "ann", Data: centrifugojwt.Claims{
			Channels: []string{"b"}, Info: []byte("8"), Meta: []byte("9"),
			Raw: []byte(`{"b64info":"OA==","channels":["a"],"info":7,"meta":9,"sub":"ann","subs":{"b":{"data":1}}}`),
		}},
		must(s.connect(sign(claims{
			"sub": "ann", "channels": []string{"a"}, "subs": claims{"b": claims{"data": 1}},
			"info": 7, "b64info": "OA==", "meta": 9,
		}))))
	require.Equal(t, wsfanout.Identity{User: "ann", Data: centrifugojwt.Claims{
		Channels: []string{"a"}, Raw: []byte(`{"Channels":["a"],"Sub":"ann","client":7}`),
	}},
		must(s.connect(sign(claims{"Sub": "ann", "Channels": []string{"a"}, "client": 7}))))
}

// Centrifugo ignores the case of names, so a backend may sign a struct without tags.
func TestCapitalizedClaimsStillLimitAToken(t *testing.T) {
	s := newServer(t, centrifugojwt.Config{Secret: secret})
	require.Zero(t, must(s.connect(sign(claims{"sub": "ann", "Exp": 1}))).Expires.Unix())
	s.refuses(s.connect(sign(claims{"sub": "ann", "Channel": "room"})))
	require.Equal(t, "ann", must(s.subscribe(sign(claims{"Sub": "ann", "channel": "room"}))).User)
}

func TestRefreshRefusesOnlyChangedClaims(t *testing.T) {
	s, both := newServer(t, centrifugojwt.Config{Secret: secret}), []string{"news", "team"}
	old := must(s.connect(sign(claims{"channels": both})))
	must(s.hub.Refresh(t.Context(), old, sign(claims{"channels": []string{"team", "news", "team"}, "meta": 1})))
	must(s.hub.Refresh(t.Context(), old, sign(claims{"subs": map[string]struct{}{"news": {}, "team": {}}})))
	for _, changed := range []claims{
		{},
		{"channels": []string{"news"}},
		{"channels": []string{"news", "team", "board"}},
		{"channels": both, "subs": map[string]struct{}{"news": {}}},
		{"channels": both, "info": 7},
		{"channels": both, "b64info": "OA=="},
	} {
		_, err := s.hub.Refresh(t.Context(), old, sign(changed))
		require.Error(t, err, changed)
		require.NotErrorIs(t, err, wsfanout.ErrForbidden, changed)
	}
}

func FuzzPayload(f *testing.F) {
	f.Add(`{"sub":"ann","exp":1e30,"subs":{"a":{}},"channels":["b"],"aud":["c"],"info":{}}`)
	f.Add(`{"channel":"room","expire_at":0,"nbf":null,"b64info":"OA=="}`)
	f.Add(`null`)
	f.Fuzz(func(t *testing.T, payload string) {
		s, encode := newServer(t, centrifugojwt.Config{Secret: secret}), base64.RawURLEncoding.EncodeToString
		text := encode([]byte(`{"alg":"HS256"}`)) + "." + encode([]byte(payload))
		s.refuses(s.connect(text + "."))
		token := text + "." + encode(must(jwt.SigningMethodHS256.Sign(text, secret)))
		if _, err := s.connect(token); err == nil {
			s.refuses(s.subscribe(token))
		}
	})
}
