package centrifugojwt

import (
	"bytes"
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rsa"
	"errors"
	"fmt"
)

// Config says which tokens are valid. Exactly one of Secret and PublicKey is required.
type Config struct {
	// Secret verifies HS256, HS384 and HS512. Use at least 32 random bytes.
	Secret []byte
	// PublicKey is an *rsa.PublicKey for RS256, RS384 and RS512, an *ecdsa.PublicKey for the one of
	// ES256, ES384 and ES512 that fits its curve, or an ed25519.PublicKey for EdDSA.
	// [crypto/x509.ParsePKIXPublicKey] returns these types.
	PublicKey crypto.PublicKey
	// Audience must be in the claim "aud", and Issuer must equal "iss", in both kinds of token. An
	// empty field is not checked. Set them if the key also signs tokens for other services.
	Audience, Issuer string
}

var algorithmOfCurve = map[elliptic.Curve]string{
	elliptic.P256(): "ES256", elliptic.P384(): "ES384", elliptic.P521(): "ES512",
}

// key returns the key that verifies signatures, and the algorithms that it is for.
func (c Config) key() (key any, algorithms []string, err error) {
	switch {
	case len(c.Secret) == 0 && c.PublicKey == nil:
		return nil, nil, errors.New("Config.Secret is empty: set it or PublicKey")
	case len(c.Secret) > 0 && c.PublicKey != nil:
		return nil, nil, errors.New("Config.Secret and PublicKey are both set: use one of them")
	case bytes.Contains(c.Secret, []byte("PUBLIC KEY-----")), bytes.Contains(c.Secret, []byte("CERTIFICATE-----")):
		return nil, nil, errors.New("Config.Secret is a public key, so anyone could sign tokens: parse it and set PublicKey")
	case len(c.Secret) > 0:
		return bytes.Clone(c.Secret), []string{"HS256", "HS384", "HS512"}, nil
	}
	switch key := c.PublicKey.(type) {
	case *rsa.PublicKey:
		if key != nil && key.N != nil {
			return key, []string{"RS256", "RS384", "RS512"}, nil
		}
	case *ecdsa.PublicKey:
		if key != nil && algorithmOfCurve[key.Curve] != "" {
			return key, []string{algorithmOfCurve[key.Curve]}, nil
		}
	case ed25519.PublicKey:
		if len(key) == ed25519.PublicKeySize {
			return key, []string{"EdDSA"}, nil
		}
	}
	return nil, nil, fmt.Errorf("Config.PublicKey is an empty or unsupported %T: use the result of "+
		"x509.ParsePKIXPublicKey for a key of RSA, P-256, P-384, P-521 or Ed25519", c.PublicKey)
}
