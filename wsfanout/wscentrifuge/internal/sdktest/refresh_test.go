package sdktest

import (
	"context"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"

	"github.com/centrifugal/centrifuge-go"
	"github.com/golang-jwt/jwt/v5"
	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/internal/timing"
	"github.com/nines-go/nines/wsfanout"
	"github.com/nines-go/nines/wsfanout/internal/hubtest"
	"github.com/nines-go/nines/wsfanout/wscentrifuge"
)

var testTokens = centrifugoTokens("a secret of at least thirty-two bytes")

func tokenOfAnn(claims jwt.MapClaims) (string, error) {
	claims["sub"] = "ann"
	return jwt.NewWithClaims(jwt.SigningMethodHS256, claims).SignedString([]byte(testTokens))
}

func TestRecipeRefusesOnlyChangedClaims(t *testing.T) {
	both := []string{"news", "team"}
	old := wsfanout.Identity{User: "ann", Data: centrifugoClaims{Channels: both}}
	refresh := func(claims jwt.MapClaims) error {
		token, err := tokenOfAnn(claims)
		require.NoError(t, err)
		_, err = testTokens.refresh(t.Context(), old, token)
		return err
	}
	require.NoError(t, refresh(jwt.MapClaims{"channels": []string{"team", "news", "team"}}))
	require.NoError(t, refresh(jwt.MapClaims{"subs": map[string]struct{}{"news": {}, "team": {}}}))
	require.ErrorIs(t, refresh(jwt.MapClaims{"channels": both, "channel": "team"}), wsfanout.ErrForbidden)
	for _, changed := range []jwt.MapClaims{
		{},
		{"channels": []string{"news"}},
		{"channels": []string{"news", "team", "board"}},
		{"channels": both, "subs": map[string]struct{}{"news": {}}},
		{"channels": both, "info": 7},
		{"channels": both, "b64info": "OA=="},
	} {
		err := refresh(changed)
		require.Error(t, err, changed)
		require.NotErrorIs(t, err, wsfanout.ErrForbidden, changed)
	}
}

func TestClientGetsTheChannelsOfItsRefreshedToken(t *testing.T) {
	hub := hubtest.Start(t, wsfanout.Config{
		AuthenticateFrame: testTokens.login, Refresh: testTokens.refresh, OnConnect: subscribeClaimed,
		Authorize: func(context.Context, wsfanout.Identity, string) error { return wsfanout.ErrForbidden },
	}).Hub
	server := httptest.NewServer(wscentrifuge.Handler(hub))
	defer server.Close()
	var inOldTeam, inNewTeam atomic.Bool
	client := centrifuge.NewProtobufClient("ws"+server.URL[len("http"):], centrifuge.Config{
		GetToken: func(centrifuge.ConnectionTokenEvent) (string, error) {
			if inOldTeam.Load() {
				return tokenOfAnn(jwt.MapClaims{"channels": []string{"new"}})
			}
			// The client refreshes this token before it expires.
			return tokenOfAnn(jwt.MapClaims{"channels": []string{"old"}, "exp": time.Now().Unix() + 3})
		},
		ReadTimeout: timing.Timeout, WriteTimeout: timing.Timeout, HandshakeTimeout: timing.Timeout, MaxServerPingDelay: timing.Timeout,
	})
	defer client.Close()
	client.OnSubscribed(func(e centrifuge.ServerSubscribedEvent) {
		if e.Channel == "old" {
			inOldTeam.Store(true)
		} else {
			inNewTeam.Store(true)
		}
	})
	received := make(chan string, 2)
	client.OnPublication(func(e centrifuge.ServerPublicationEvent) { received <- e.Channel })
	require.NoError(t, client.Connect())
	timing.Eventually(t, inNewTeam.Load)
	for _, channel := range []string{"old", "new"} {
		_, err := hub.Publish(timing.Context(t), channel, []byte("1"), nil)
		require.NoError(t, err)
	}
	timing.Eventually(t, func() bool { return len(received) > 0 })
	require.Equal(t, "new", <-received)
}
