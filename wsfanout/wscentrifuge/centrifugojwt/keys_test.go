package centrifugojwt_test

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/golang-jwt/jwt/v5"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/wsfanout"
	"github.com/nines-go/nines/wsfanout/client"
	"github.com/nines-go/nines/wsfanout/wscentrifuge/centrifugojwt"
	"github.com/nines-go/nines/wsfanout/wsfanouttest"
)

var nextSecret = []byte("the next secret, which is just as long")

func finds(err error, keys ...any) centrifugojwt.Config {
	return centrifugojwt.Config{FindKeys: func(context.Context, string) ([]any, error) { return keys, err }}
}

func signWith(key []byte, id string, c claims) string {
	token := jwt.NewWithClaims(jwt.SigningMethodHS256, c)
	token.Header["kid"] = id
	return must(token.SignedString(key))
}

func (s server) defers(_ any, err error) {
	s.t.Helper()
	require.Error(s.t, err)
	require.NotErrorIs(s.t, err, wsfanout.ErrForbidden)
}

func TestPreviousSecret(t *testing.T) {
	s := newServer(t, finds(nil, nextSecret, secret, []byte{}))
	id := must(s.connect(sign(claims{"sub": "ann"})))
	must(s.hub.Refresh(t.Context(), id, signWith(nextSecret, "", claims{"sub": "ann"})))
	must(s.subscribe(sign(claims{"channel": "room"})))

	s.refuses(s.connect(signWith(secret[1:], "", claims{})))
	s.refuses(s.connect(signWith(secret, strings.Repeat("k", 513), claims{})))
}

func TestFailedLookupIsTemporary(t *testing.T) {
	public := []byte("-----BEGIN PUBLIC KEY-----")
	for _, cfg := range []centrifugojwt.Config{
		finds(errors.New("down"), public), finds(nil), finds(nil, nil, "text", []byte{}), finds(nil, public),
	} {
		s := newServer(t, cfg)
		s.defers(s.connect(signWith(public, "", claims{})))
		s.defers(s.hub.Refresh(t.Context(), wsfanout.Identity{}, sign(claims{})))
		s.defers(s.subscribe(sign(claims{"channel": "room"})))
	}

	s := newServer(t, finds(wsfanout.ErrForbidden))
	s.refuses(s.connect(sign(claims{})))
}

// A device that has slept through a rotation presents its old token until it is told of the expiry.
func TestExpiredTokenOfARetiredKey(t *testing.T) {
	for _, cfg := range []centrifugojwt.Config{finds(nil, nextSecret), finds(errors.New("no such key"))} {
		s := newServer(t, cfg)
		old := claims{"sub": "ann", "exp": 1, "expire_at": 0, "info": 7}
		require.Equal(t, wsfanout.Identity{Expires: time.Unix(0, 0), Data: centrifugojwt.Claims{}}, must(s.connect(sign(old))))
		s.defers(s.hub.Refresh(t.Context(), wsfanout.Identity{User: "ann"}, sign(old)))

		old["channel"] = "room"
		grant := must(s.subscribe(sign(old)))
		require.Zero(t, grant.Expires.Unix())
		require.Zero(t, grant.UseBy.Unix())
		require.Empty(t, grant.Info)
	}

	s := newServer(t, centrifugojwt.Config{Secret: nextSecret})
	s.refuses(s.connect(sign(claims{"exp": 1})))
}

// Anyone can make such a token, so it must only cause the client to fetch another.
func TestUnverifiedExpiredTokenOpensNoConnection(t *testing.T) {
	cfg := wsfanout.Config{OnConnect: func(_ context.Context, conn *wsfanout.Conn) error {
		assert.Equal(t, "ann", conn.Identity().User)
		return nil
	}}
	require.NoError(t, must(centrifugojwt.New(finds(nil, secret))).Configure(&cfg))

	var fetched atomic.Int64
	wsfanouttest.ListenWith(t, client.Config{
		URLs: []string{wsfanouttest.Start(t, cfg).URL}, Topics: []string{"room"},
		Token: func(context.Context) (string, error) {
			if fetched.Add(1) == 1 {
				return signWith(nextSecret, "", claims{"sub": "eve", "exp": 1, "expire_at": 0}), nil
			}
			return sign(claims{"sub": "ann"}), nil
		},
	})
	require.Greater(t, fetched.Load(), int64(1))
}

func TestLogNamesEachCauseAtABoundedRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		s := newServer(t, centrifugojwt.Config{
			Audience: "chat", Issuer: "shop", Logger: slog.New(slog.NewTextHandler(&log, nil)),
			FindKeys: func(_ context.Context, id string) ([]any, error) {
				return []any{secret}, map[string]error{"new": errors.New("the issuer is down"), "leaked": wsfanout.ErrForbidden}[id]
			},
		})

		tokens := map[string]string{
			"malformed":          sign(claims{"exp": "private"}),
			"algorithm":          must(jwt.New(jwt.SigningMethodNone).SignedString(jwt.UnsafeAllowNoneSignatureType)),
			"signature":          signWith(nextSecret, "", claims{}),
			"the issuer is down": signWith(secret, "new", claims{}),
			"key is forbidden":   signWith(secret, "leaked", claims{}),
			"another audience":   sign(claims{"aud": "private"}),
			"another issuer":     sign(claims{"aud": "chat", "iss": "private"}),
			"not valid yet":      sign(claims{"aud": "chat", "iss": "shop", "nbf": time.Now().Unix() + 600}),
			"must not have":      sign(claims{"aud": "chat", "iss": "shop", "channel": "private"}),
		}
		for _, suppressed := range []string{"suppressed=0", "suppressed=99"} {
			for cause, token := range tokens {
				log.Reset()
				for range 50 {
					s.connect(token)
					s.hub.Refresh(t.Context(), wsfanout.Identity{}, token)
				}

				require.Equal(t, 1, strings.Count(log.String(), "\n"), cause)
				require.Contains(t, log.String(), cause)
				require.Contains(t, log.String(), suppressed)
				require.NotRegexp(t, "eyJ|private", log.String())
			}
			time.Sleep(10 * time.Second)
		}

		s.subscribe(sign(claims{"aud": "chat", "iss": "shop", "channel": "room", "sub": "bob"}))
		require.Contains(t, log.String(), "another user")
	})
}

// An outageLog counts the records that mention the issuer's outage.
type outageLog struct{ atomic.Int64 }

func (l *outageLog) Write(record []byte) (int, error) {
	l.Add(int64(strings.Count(string(record), "the issuer is down")))
	return len(record), nil
}

func TestHubDoesNotLogEachFailedLookup(t *testing.T) {
	var down atomic.Bool
	tokens := must(centrifugojwt.New(centrifugojwt.Config{FindKeys: func(context.Context, string) ([]any, error) {
		if down.Load() {
			return nil, errors.New("the issuer is down")
		}
		return []any{secret}, nil
	}}))

	var log outageLog
	cfg := wsfanout.Config{Logger: slog.New(slog.NewTextHandler(&log, nil))}
	require.NoError(t, tokens.Configure(&cfg))
	listener := wsfanouttest.ListenWith(t, client.Config{
		URLs: []string{wsfanouttest.Start(t, cfg).URL}, Topics: []string{"room"},
		Token: func(context.Context) (string, error) { return sign(claims{"sub": "ann"}), nil },
	})

	const refreshes = 10
	down.Store(true)
	for range refreshes {
		require.Error(t, listener.Refresh(t.Context()))
	}
	require.Positive(t, log.Load())
	require.Less(t, log.Load(), int64(refreshes))

	down.Store(false)
	require.NoError(t, listener.Refresh(t.Context()))
}
