package wsfanout_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/internal/bubble"
	"github.com/nines-go/nines/wsfanout"
	"github.com/nines-go/nines/wsfanout/client"
	"github.com/nines-go/nines/wsfanout/wsfanouttest"
)

// The credentials expire while their refresh waits for a request.
func TestExpiryWaitsForAQueuedRefresh(t *testing.T) {
	for name, c := range map[string]struct {
		token    string
		messages int
		closed   bool
	}{
		"valid":    {"ann s1 ab", 1, false},
		"narrower": {"ann s1 b", 0, false},
		"invalid":  {"junk", 0, true},
		"hangs":    {"hang", 0, true},
	} {
		t.Run(name, func(t *testing.T) {
			overBothTransports(t, func(t *testing.T, transport client.Transport) {
				bubble.Test(t, func(t *testing.T) { testQueuedRefresh(t, transport, c.token, c.messages, c.closed) })
			})
		})
	}
}

func testQueuedRefresh(t *testing.T, transport client.Transport, next string, messages int, closed bool) {
	var busy atomic.Bool
	ended := make(chan int, 1)
	cfg := claimsConfigs["Authenticate"]
	cfg.Refresh = func(ctx context.Context, _ wsfanout.Identity, token string) (wsfanout.Identity, error) {
		if busy.Load() {
			t.Error("Refresh runs during OnRequest")
		}
		if token == "hang" {
			<-ctx.Done()
		}
		return byClaims(token)
	}
	cfg.OnRequest = func(ctx context.Context, c *wsfanout.Conn, _ string, _ []byte) ([]byte, error) {
		busy.Store(true)
		defer busy.Store(false)
		time.Sleep(3 * time.Minute)
		return []byte("1"), c.Send(ctx, []byte("done"))
	}
	cfg.OnDisconnect = func(_ context.Context, _ *wsfanout.Conn, s wsfanout.CloseStatus) { ended <- s.Code }
	s, dial := hubOverPipes(t, cfg)
	var token atomic.Value
	token.Store("ann s1 ab")
	dial.Transport, dial.Topics = transport, []string{"a"}
	dial.Token = func(context.Context) (string, error) { return token.Load().(string), nil }
	l := wsfanouttest.ListenWith(t, dial)
	token.Store(next)
	replied := make(chan error)
	go func() { _, err := l.Request(t.Context(), "slow", nil); replied <- err }()

	time.Sleep(2 * time.Minute)
	publish(t, s, "a", "after the expiry")
	synctest.Wait()
	require.Empty(t, l.Messages())
	require.NoError(t, <-replied)

	time.Sleep(4 * time.Minute) // several more refreshes
	require.Len(t, l.Messages(), messages)
	require.Empty(t, l.Gaps())
	if closed {
		require.Equal(t, 4002, <-ended)
	} else {
		require.Empty(t, ended)
	}
}
