package wsfanout_test

import (
	"bytes"
	"context"
	"fmt"
	"runtime"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/wsfanout"
)

func TestGapsWaitWhileFillsSucceed(t *testing.T) {
	for name, c := range map[string]struct {
		call, total time.Duration
		filled      bool
	}{
		"slow":    {10 * time.Second, 100 * time.Second, true},
		"hanging": {time.Hour, 30 * time.Second, false},
	} {
		t.Run(name, func(t *testing.T) {
			inPair(t, wsfanout.Config{FillGap: func(ctx context.Context, _ wsfanout.Gap) ([]wsfanout.Message, error) {
				select {
				case <-time.After(c.call):
				case <-ctx.Done():
				}
				return nil, ctx.Err()
			}}, func(t *testing.T, g *group) {
				from := &wsfanout.SubscribeOptions{Cursor: wsfanout.Position{Epoch: "9.other", Offset: 2}.Cursor()}
				start := time.Now()
				results := make(chan bool)
				const gaps = 80
				for range gaps {
					go func() {
						var e wsfanout.Event
						sub, err := g.all[0].hub.Subscribe(t.Context(), "room", from)
						if err == nil {
							e, err = sub.Next(t.Context())
							sub.Close()
						}
						results <- err == nil && e.Gap != "" && e.Filled == c.filled
					}()
				}
				for range gaps {
					require.True(t, <-results)
				}
				require.InDelta(t, c.total, time.Since(start), float64(time.Second))
			})
		})
	}
}

// After a restart, every client of a topic has the same gap, and some read slowly.
func TestSubscribersShareTheFramesOfAFill(t *testing.T) {
	const subscribers, messages, size = 16, 64, 16 << 10
	missed := make([]wsfanout.Message, messages)
	for i := range missed {
		missed[i] = wsfanout.Message{ID: fmt.Sprint(i), Data: bytes.Repeat([]byte{'1'}, size)}
	}
	heap := func() int64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	inPair(t, wsfanout.Config{FillGap: func(context.Context, wsfanout.Gap) ([]wsfanout.Message, error) {
		return missed, nil
	}}, func(t *testing.T, g *group) {
		from := &wsfanout.SubscribeOptions{Cursor: wsfanout.Position{Epoch: "9.other", Offset: 2}.Cursor()}
		before := heap()
		var sub *wsfanout.Subscription
		for range subscribers {
			var err error
			sub, err = g.all[0].hub.Subscribe(t.Context(), "room", from)
			require.NoError(t, err)
			defer sub.Close()
			e, err := sub.Next(t.Context())
			require.NoError(t, err)
			require.True(t, e.Filled)
		}
		require.Less(t, heap()-before, int64(subscribers*messages*size/4))
		for _, m := range missed {
			e, err := sub.Next(t.Context())
			require.NoError(t, err)
			require.Equal(t, m.ID, e.ID)
			require.Equal(t, m.Data, e.Data)
		}
	})
}
