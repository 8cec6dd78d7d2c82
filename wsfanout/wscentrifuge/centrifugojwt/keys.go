package centrifugojwt

import (
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rsa"
	"errors"
	"fmt"
	"slices"

	"github.com/golang-jwt/jwt/v5"

	"github.com/nines-go/nines/wsfanout"
)

// maxKeyID limits what a client can pass to Config.FindKeys, whose errors may quote it in the log.
const maxKeyID = 512

var algorithmOfCurve = map[elliptic.Curve]string{
	elliptic.P256(): "ES256", elliptic.P384(): "ES384", elliptic.P521(): "ES512",
}

// isPublicPEM reports whether a secret is really a public key or a certificate, with which anyone
// could sign tokens.
func isPublicPEM(secret []byte) bool {
	return bytes.Contains(secret, []byte("PUBLIC KEY-----")) || bytes.Contains(secret, []byte("CERTIFICATE-----"))
}

// algorithmsOf returns the algorithms that a key is for, or nil if it is not usable.
func algorithmsOf(key any) []string {
	switch key := key.(type) {
	case []byte:
		if len(key) > 0 && !isPublicPEM(key) {
			return []string{"HS256", "HS384", "HS512"}
		}
	case *rsa.PublicKey:
		if key != nil && key.N != nil {
			return []string{"RS256", "RS384", "RS512"}
		}
	case *ecdsa.PublicKey:
		if key != nil && algorithmOfCurve[key.Curve] != "" {
			return []string{algorithmOfCurve[key.Curve]}
		}
	case ed25519.PublicKey:
		if len(key) == ed25519.PublicKeySize {
			return []string{"EdDSA"}
		}
	}
	return nil
}

// keysFor returns the keys that may have signed a token, and that are for its algorithm.
func (v *Verifier) keysFor(ctx context.Context, token *jwt.Token) (fitting jwt.VerificationKeySet, err error) {
	keys := []any{v.key}
	if v.finder != nil {
		if keys, err = v.lookUp(ctx, token); err != nil {
			return fitting, err
		}
	}

	for _, key := range keys {
		if slices.Contains(algorithmsOf(key), token.Method.Alg()) {
			fitting.Keys = append(fitting.Keys, key)
		}
	}
	if len(fitting.Keys) == 0 {
		return fitting, fmt.Errorf("signing method %s is invalid", token.Method.Alg())
	}
	return fitting, nil
}

// lookUp calls Config.FindKeys. It succeeds if at least one key is usable.
func (v *Verifier) lookUp(ctx context.Context, token *jwt.Token) ([]any, error) {
	id, _ := token.Header["kid"].(string)
	if len(id) > maxKeyID {
		return nil, jwt.ErrTokenMalformed
	}

	keys, err := v.finder.find(ctx, id)
	switch {
	case errors.Is(err, wsfanout.ErrForbidden):
		return nil, err
	case err != nil:
		return nil, lookupError{err}
	case !slices.ContainsFunc(keys, func(key any) bool { return algorithmsOf(key) != nil }):
		return nil, lookupError{errors.New("Config.FindKeys returned no usable key: " +
			"return a secret as a []byte, or a parsed public key")}
	}
	return keys, nil
}
