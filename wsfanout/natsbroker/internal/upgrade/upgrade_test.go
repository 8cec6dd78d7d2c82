package upgrade_test

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/internal/testrig/release"
	"github.com/nines-go/nines/wsfanout"
	"github.com/nines-go/nines/wsfanout/client"
	"github.com/nines-go/nines/wsfanout/natsbroker"
	"github.com/nines-go/nines/wsfanout/wsfanouttest"
)

// topic has characters that a NATS subject cannot contain.
const topic = "größer 🎲 a.b *>"

type message struct {
	Topic, ID   string
	Data        []byte
	ExceptUsers []string
}

func plain(id string) message { return message{Topic: topic, ID: id, Data: []byte(id)} }

// stored has messages of every shape.
var stored = []message{
	{Topic: topic, ID: `it's "größer" \ 🎲`, Data: []byte("text")},
	{Topic: topic, ID: "binary", Data: []byte("\x00\xff\xfe")},
	{Topic: topic, ID: "empty"},
	{Topic: topic, ID: "large", Data: []byte(strings.Repeat("large", 20_000))},
	{Topic: topic, ID: "not for ann", Data: []byte("secret"), ExceptUsers: []string{"ann"}},
}

// burst returns enough messages for a hub to append them in batches.
func burst(prefix string) (messages []message) {
	for i := range 30 {
		messages = append(messages, plain(fmt.Sprint(prefix, i)))
	}
	return messages
}

func buildHub(t *testing.T, tree release.Tree) (program string) {
	source, err := filepath.Abs("testdata/hub/main.go")
	require.NoError(t, err)
	program = filepath.Join(t.TempDir(), "hub")
	require.NoError(t, tree.Build("wsfanout/natsbroker", program, source))
	return program
}

// history is what a client of the release has received after its cursors.
type history struct {
	Cursors  map[string]string
	Messages []client.Message
}

// writeStream has the release publish messages of every shape, and then crash.
func writeStream(t *testing.T, program string, natsServer *server.Server) history {
	old := startRelease(t, program, natsServer)
	witness := listen(t, old.url, "ben", nil)
	old.publish(plain("seen"))
	witness.Wait(t, 1)
	cursors := witness.Cursors()
	for _, m := range stored {
		old.publish(m)
	}
	old.publish(burst("stored ")...)
	written := witness.Wait(t, 1+len(stored)+len(burst("")))[1:]
	for i, m := range stored {
		require.Equal(t, []string{m.ID, string(m.Data)}, []string{written[i].ID, string(written[i].Data)})
	}

	require.NoError(t, witness.Close())
	old.Kill()
	return history{cursors, written}
}

// continueStream requires that a hub of the working tree has the history, and adds the message
// "next". It returns that hub and its clients.
func continueStream(t *testing.T, natsServer *server.Server, h history) (current *wsfanouttest.Server, ann, ben *wsfanouttest.Listener) {
	cursors, written := h.Cursors, h.Messages
	conn := dial(t, natsServer)
	current = startCurrent(t, conn)
	js, err := jetstream.New(conn)
	require.NoError(t, err)
	stream, err := js.Stream(t.Context(), "NINES")
	require.NoError(t, err)
	require.EqualValues(t, 500, stream.CachedInfo().Config.MaxMsgsPerSubject, "the release's setting")

	ann, ben = listen(t, current.URL, "ann", cursors), listen(t, current.URL, "ben", cursors)
	require.Equal(t, written, ben.Wait(t, len(written)))
	forAnn := slices.DeleteFunc(slices.Clone(written), func(m client.Message) bool { return m.ID == "not for ann" })
	require.Equal(t, forAnn, ann.Wait(t, len(forAnn)))

	// The stream still knows the release's IDs, and the topic continues where it ended.
	publish(t, current, stored[0])
	publish(t, current, plain("next"))
	last, next := written[len(written)-1], ben.Wait(t, len(written)+1)[len(written)]
	require.Equal(t, []any{"next", last.Epoch, last.Offset + 1}, []any{next.ID, next.Epoch, next.Offset})
	return current, ann, ben
}

func TestStreamOfThePreviousRelease(t *testing.T) {
	program, dir := buildHub(t, release.Previous(t)), t.TempDir()
	natsServer := serve(t, dir)
	h := writeStream(t, program, natsServer)

	// Only the files of the stream survive.
	writtenTo := natsServer.ID()
	natsServer.Shutdown()
	natsServer.WaitForShutdown()
	natsServer = serve(t, dir)
	hideRestart(t, natsServer, writtenTo)
	current, ann, ben := continueStream(t, natsServer, h)

	// Old hubs keep running during an upgrade, so both versions append at once.
	old := startRelease(t, program, natsServer)
	onOld := listen(t, old.url, "ben", h.Cursors)
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { publish(t, current, burst("current ")...) })
	old.publish(append(burst("old "), plain("next"))...)
	wg.Wait()
	old.publish(plain("last"))
	total := len(h.Messages) + 2*len(burst("")) + 2
	all := ben.Wait(t, total)
	require.Equal(t, "last", all[total-1].ID)
	require.Equal(t, all, onOld.Wait(t, total))
	require.Empty(t, slices.Concat(ann.Gaps(), ben.Gaps(), onOld.Gaps()))
}

// hideRestart puts the server's ID in place of an earlier one. A hub would otherwise report a gap,
// because the only server of a stream may lose messages in a restart.
func hideRestart(t *testing.T, s *server.Server, earlierID string) {
	js, err := jetstream.New(dial(t, s))
	require.NoError(t, err)
	stream, err := js.Stream(t.Context(), "NINES")
	require.NoError(t, err)

	config := stream.CachedInfo().Config
	replaceServerID(config.Metadata, earlierID, s.ID())
	_, err = js.UpdateStream(t.Context(), config)
	require.NoError(t, err)
}

func replaceServerID(metadata map[string]string, from, to string) {
	for key, value := range metadata {
		if value == from {
			metadata[key] = to
		}
	}
}

func serve(t *testing.T, dir string) *server.Server {
	s, err := server.NewServer(&server.Options{
		Host: "127.0.0.1", Port: server.RANDOM_PORT, JetStream: true, StoreDir: dir, NoSigs: true, NoLog: true,
		JetStreamMaxStore: 1 << 40, JetStreamMaxMemory: 1 << 40, // whatever the machine has free
	})
	require.NoError(t, err)
	s.Start()
	t.Cleanup(func() {
		s.Shutdown()
		s.WaitForShutdown()
	})
	require.True(t, s.ReadyForConnections(time.Minute))
	return s
}

func dial(t *testing.T, s *server.Server) *nats.Conn {
	conn, err := nats.Connect(s.ClientURL(), nats.Timeout(time.Minute))
	require.NoError(t, err)
	t.Cleanup(conn.Close)
	return conn
}

func listen(t *testing.T, url, user string, cursors map[string]string) *wsfanouttest.Listener {
	cfg := client.Config{URLs: []string{url + "/?user=" + user}, Cursors: cursors}
	if cursors == nil {
		cfg.Topics = []string{topic}
	}
	return wsfanouttest.ListenWith(t, cfg)
}

// releasedHub is a process that runs testdata/hub.
type releasedHub struct {
	*release.Program
	t   *testing.T
	url string
}

func startRelease(t *testing.T, program string, s *server.Server) releasedHub {
	p := release.Start(t, program, s.ClientURL())
	return releasedHub{p, t, p.ReadLine()}
}

// publish publishes the messages concurrently.
func (h releasedHub) publish(messages ...message) {
	line, err := json.Marshal(messages)
	require.NoError(h.t, err)
	require.Equal(h.t, "published", h.Ask(string(line)))
}

func startCurrent(t *testing.T, conn *nats.Conn) *wsfanouttest.Server {
	broker, err := natsbroker.Open(t.Context(), natsbroker.Config{Conn: conn})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, broker.Close()) })
	network := wsfanouttest.NewNetwork()
	t.Cleanup(network.Close)
	return wsfanouttest.Start(t, wsfanout.Config{Transport: network.Join("current"), Broker: broker})
}

// publish publishes the messages concurrently through a hub of the working tree.
func publish(t *testing.T, s *wsfanouttest.Server, messages ...message) {
	var wg sync.WaitGroup
	for _, m := range messages {
		wg.Go(func() {
			_, err := s.Hub.Publish(t.Context(), m.Topic, m.Data, &wsfanout.PublishOptions{ID: m.ID})
			assert.NoError(t, err)
		})
	}
	wg.Wait()
}
