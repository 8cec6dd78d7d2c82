package natsbroker

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/internal/timing"
)

func TestPipeline(t *testing.T) {
	t.Parallel()
	s, err := server.NewServer(&server.Options{DontListen: true, NoSigs: true, NoLog: true})
	require.NoError(t, err)
	s.Start()
	defer s.Shutdown()
	require.True(t, s.ReadyForConnections(timing.Timeout))
	nc, err := nats.Connect("", nats.InProcessServer(s), nats.CustomInboxPrefix("mine"))
	require.NoError(t, err)
	defer nc.Close()
	_, err = nc.Subscribe("echo", func(m *nats.Msg) { _ = m.Respond(m.Data) })
	require.NoError(t, err)
	abandoned, abandon := context.WithCancel(t.Context())
	_, err = nc.Subscribe("silent", func(*nats.Msg) { abandon() })
	require.NoError(t, err)

	p := newPipeline(nc)
	ctx, cancel := context.WithTimeout(t.Context(), timing.Timeout)
	defer cancel()
	var wg sync.WaitGroup
	for i := range 200 {
		wg.Go(func() {
			data := fmt.Append(nil, i)
			if m, err := p.request(ctx, &nats.Msg{Subject: "echo", Data: data}); assert.NoError(t, err) {
				assert.Equal(t, data, m.Data)
				assert.Regexp(t, `^mine\.`, m.Subject)
			}
		})
		wg.Go(func() {
			_, err := p.request(ctx, &nats.Msg{Subject: "nobody"})
			assert.ErrorIs(t, err, nats.ErrNoResponders)
		})
	}
	wg.Go(func() {
		_, err := p.request(ctx, &nats.Msg{Subject: "echo", Data: make([]byte, nc.MaxPayload()+1)})
		assert.ErrorIs(t, err, nats.ErrMaxPayload)
	})
	_, err = p.request(abandoned, &nats.Msg{Subject: "silent"})
	require.ErrorIs(t, err, context.Canceled)
	wg.Wait()
	require.Empty(t, p.pending)
	p.close()
	require.Equal(t, 2, nc.NumSubscriptions())
}

// The request is an imitation, so that the test decides when it ends.
func TestSharedInfoIsNeverOlderThanItsCaller(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		info := sharedInfo{running: make(chan struct{}, 1)}
		respond, results := make(chan error), make(chan error, 10)
		get := func(ctx context.Context) {
			go func() {
				_, err := info.get(ctx, func(ctx context.Context) (jetstream.Stream, error) {
					select {
					case err := <-respond:
						return nil, err
					case <-ctx.Done():
						return nil, ctx.Err()
					}
				})
				results <- err
			}()
			synctest.Wait()
		}
		impatient, cancel := context.WithCancel(t.Context())
		get(t.Context())
		get(impatient)
		for range 5 {
			get(t.Context())
		}
		respond <- nil
		require.NoError(t, <-results)
		synctest.Wait()
		cancel()
		require.ErrorIs(t, <-results, context.Canceled)
		respond <- errNoLeader
		for range 5 {
			require.ErrorIs(t, <-results, errNoLeader)
		}
	})
}
