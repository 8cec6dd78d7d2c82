package natsbroker_test

import (
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/wsfanout/natsbroker"
	"github.com/nines-go/nines/wsfanout/wsfanouttest"
)

// exercise appends singly and in batches, follows, and reads the history on another hub.
func exercise(t *testing.T, url string, cfg natsbroker.Config) {
	a := startHub(t, url, cfg)
	l := wsfanouttest.Listen(t, startHub(t, url, cfg), "ann", "room")
	publish(t, a, "first")
	burst(t, a, "m", 50)
	l.Wait(t, 51)
	require.Empty(t, l.Gaps())
	page, err := startHub(t, url, cfg).Hub.History(t.Context(), "room", nil)
	require.NoError(t, err)
	require.Len(t, page.Messages, 51)
}

func TestStreamInAnotherDomain(t *testing.T) {
	t.Parallel()
	port := freePort(t)
	center := serveWith(t, &server.Options{
		Port: -1, ServerName: "center", JetStream: true, JetStreamDomain: "center", StoreDir: t.TempDir(),
		LeafNode: server.LeafNodeOpts{Host: "127.0.0.1", Port: port},
	})
	leaf := serveWith(t, &server.Options{
		Port: -1, ServerName: "leaf", JetStream: true, JetStreamDomain: "leaf", StoreDir: t.TempDir(),
		LeafNode: server.LeafNodeOpts{Remotes: []*server.RemoteLeafOpts{
			{URLs: []*url.URL{{Scheme: "nats", Host: fmt.Sprint("127.0.0.1:", port)}}},
		}},
	})
	exercise(t, leaf.ClientURL(), natsbroker.Config{Domain: "center"})
	_, info := stream(t, center.ClientURL())
	require.GreaterOrEqual(t, info.State.Msgs, uint64(51))
	local, err := jetstream.New(dial(t, leaf.ClientURL()))
	require.NoError(t, err)
	_, err = local.Stream(t.Context(), "NINES")
	require.ErrorIs(t, err, jetstream.ErrStreamNotFound)

	for want, cfg := range map[string]natsbroker.Config{
		"check Domain": {Domain: "other"}, "without dots": {Domain: "a.b"}, "wildcards": {APIPrefix: "a.>"},
		"only one": {Domain: "a", APIPrefix: "b"},
	} {
		cfg.Conn = dial(t, leaf.ClientURL())
		_, err := natsbroker.Open(t.Context(), cfg)
		require.ErrorContains(t, err, want)
	}
}

func TestStreamInAnotherAccount(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "nats.conf")
	require.NoError(t, os.WriteFile(file, []byte(`port: -1
		accounts {
			STORE {
				jetstream: enabled
				exports: [{service: "$JS.API.>", response_type: stream}, {service: "NINES.in.>"}, {stream: "NINES.out.>"}]
			}
			APP {
				users: [{user: app, password: app}]
				imports: [
					{service: {account: STORE, subject: "$JS.API.>"}, to: "store.api.>"}
					{service: {account: STORE, subject: "NINES.in.>"}}
					{stream: {account: STORE, subject: "NINES.out.>"}}
				]
			}
		}`), 0o600))
	opts, err := server.ProcessConfigFile(file)
	require.NoError(t, err)
	opts.JetStream, opts.StoreDir = true, t.TempDir()
	exercise(t, strings.Replace(serveWith(t, opts).ClientURL(), "//", "//app:app@", 1), natsbroker.Config{APIPrefix: "store.api"})
}
