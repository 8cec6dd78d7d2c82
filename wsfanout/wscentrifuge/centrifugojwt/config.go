package centrifugojwt

import (
	"bytes"
	"context"
	"crypto"
	"errors"
	"fmt"
	"log/slog"
)

// Config says which tokens are valid. Exactly one of Secret, PublicKey and FindKeys is required.
type Config struct {
	// Secret verifies HS256, HS384 and HS512. Use at least 32 random bytes.
	Secret []byte
	// PublicKey is an *rsa.PublicKey for RS256, RS384 and RS512, an *ecdsa.PublicKey for the one of
	// ES256, ES384 and ES512 that fits its curve, or an ed25519.PublicKey for EdDSA.
	// [crypto/x509.ParsePKIXPublicKey] returns these types.
	PublicKey crypto.PublicKey
	// Audience must be in the claim "aud", and Issuer must equal "iss", in both kinds of token. Without
	// Audience, a token that names any audience is refused. An empty Issuer is not checked. Set them if
	// the key also signs tokens for other services.
	Audience, Issuer string

	// FindKeys returns the keys that may have signed a token, so that keys can rotate. Each is a
	// []byte like Secret, or a key like PublicKey, and fixes the algorithm in the same way. Other
	// values, including an empty secret, are skipped. Never return the bytes of a public key.
	//
	// It is called concurrently, for every token. keyID is the header "kid", or "". It has at most
	// 512 bytes and is not verified, so cache the keys and limit how often an unknown ID fetches them.
	//
	// An error, or a result without a usable key, is logged, and the client retries. An error that
	// wraps wsfanout.ErrForbidden is final instead.
	FindKeys func(ctx context.Context, keyID string) ([]any, error)
	// Logger gets the cause of a refused token, at most once in 10 s for each cause, and never the
	// token. The default is the Logger that Configure finds, or else slog.Default().
	Logger *slog.Logger
}

// key returns the one key that verifies signatures, or nil if FindKeys is set.
func (c Config) key() (any, error) {
	hasSecret := len(c.Secret) > 0
	hasKey := hasSecret || c.PublicKey != nil
	_, unparsed := c.PublicKey.([]byte)

	switch {
	case c.FindKeys != nil && hasKey:
		return nil, errors.New("Config.FindKeys is set beside Secret or PublicKey: return that key from FindKeys")
	case c.FindKeys != nil:
		return nil, nil
	case !hasKey:
		return nil, errors.New("Config.Secret is empty: set it, PublicKey or FindKeys")
	case hasSecret && c.PublicKey != nil:
		return nil, errors.New("Config.Secret and PublicKey are both set: use one of them")
	case isPublicPEM(c.Secret):
		return nil, errors.New("Config.Secret is a public key, so anyone could sign tokens: parse it and set PublicKey")
	case hasSecret:
		return bytes.Clone(c.Secret), nil
	case unparsed || algorithmsOf(c.PublicKey) == nil:
		return nil, fmt.Errorf("Config.PublicKey is an empty or unsupported %T: use the result of "+
			"x509.ParsePKIXPublicKey for a key of RSA, P-256, P-384, P-521 or Ed25519", c.PublicKey)
	}
	return c.PublicKey, nil
}
