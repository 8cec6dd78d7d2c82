package upgrade_test

import (
	"slices"
	"testing"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/internal/testrig/frozen"
	"github.com/nines-go/nines/internal/testrig/release"
)

func TestFrozenStream(t *testing.T) {
	const folder, historyFile, streamFile = "stream", "history.json", "stream.json"
	if frozen.Requested() {
		tree := release.Previous(t)
		dir, natsServer := t.TempDir(), serve(t, t.TempDir())
		frozen.WriteJSON(t, dir, historyFile, writeStream(t, buildHub(t, tree), natsServer))
		frozen.WriteJSON(t, dir, streamFile, dumpStream(t, natsServer))
		frozen.Save(t, folder, tree, dir)
	}

	frozen.Each(t, folder, func(t *testing.T, a frozen.Archive) {
		var h history
		var dump streamDump
		dir := t.TempDir()
		a.Unpack(t, dir)
		frozen.ReadJSON(t, dir, historyFile, &h)
		frozen.ReadJSON(t, dir, streamFile, &dump)

		natsServer := serve(t, t.TempDir())
		dump.load(t, natsServer)
		_, ann, ben := continueStream(t, natsServer, h)
		require.Empty(t, slices.Concat(ann.Gaps(), ben.Gaps()))
	})
}

// A streamDump is a stream without the times of its messages, which the server's files would keep.
type streamDump struct {
	ServerID string
	Config   jetstream.StreamConfig
	Messages []storedMessage // from the sequence number 1
}

type storedMessage struct {
	Subject, ID string
	Data        []byte
}

func dumpStream(t *testing.T, s *server.Server) streamDump {
	js, err := jetstream.New(dial(t, s))
	require.NoError(t, err)
	stream, err := js.Stream(t.Context(), "NINES")
	require.NoError(t, err)

	info := stream.CachedInfo()
	dump := streamDump{ServerID: s.ID(), Config: info.Config}
	for seq := range info.State.LastSeq {
		m, err := stream.GetMsg(t.Context(), seq+1)
		require.NoError(t, err)
		// The other headers are instructions to the server.
		dump.Messages = append(dump.Messages, storedMessage{m.Subject, m.Header.Get(jetstream.MsgIDHeader), m.Data})
	}
	return dump
}

// load creates the stream as if it had just been written to this process of the server.
func (d streamDump) load(t *testing.T, s *server.Server) {
	replaceServerID(d.Config.Metadata, d.ServerID, s.ID())

	js, err := jetstream.New(dial(t, s))
	require.NoError(t, err)
	_, err = js.CreateStream(t.Context(), d.Config)
	require.NoError(t, err)

	for i, m := range d.Messages {
		ack, err := js.PublishMsg(t.Context(), &nats.Msg{Subject: m.Subject, Data: m.Data}, jetstream.WithMsgID(m.ID))
		require.NoError(t, err)
		require.EqualValues(t, i+1, ack.Sequence)
	}
}
