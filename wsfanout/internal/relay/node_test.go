package relay_test

import (
	"math"
	"runtime"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/wsfanout/internal/home"
	"github.com/nines-go/nines/wsfanout/internal/relay"
)

// script plays the broker for one node by hand.
type script struct {
	t *testing.T
	n *relay.Node
}

// shard returns the node's only shard.
func (s *script) shard() *relay.Shard { return s.n.Shard(0) }

func requestsOf(s *relay.Shard) (all []relay.Request) {
	s.TakeRequests(func(a relay.Request) { all = append(all, a) })
	return all
}

func (s *script) ask(kind relay.Kind) relay.Request {
	s.t.Helper()
	asks := requestsOf(s.shard())
	require.Len(s.t, asks, 1)
	require.Equal(s.t, kind, asks[0].Kind)
	return asks[0]
}

func (s *script) answer(a relay.Request, l relay.Log) []home.Event {
	s.shard().HandleResponse(0, &a, &relay.Result{Log: l})
	return s.n.Take().Events
}

func entry(number uint64, epoch home.Term, offset, floor uint64) relay.Entry {
	return relay.Entry{Number: number, Data: relay.Encode(&home.Record{Position: home.Position{Epoch: epoch, Offset: offset}, ID: "id"}, floor)}
}

// A client's position precedes the topic's first record, at the broker's entry 10. Whether it has
// missed anything depends on the log's floor, because a log that was written and discarded in
// between leaves no other trace.
func TestResumeAcrossRestartedLog(t *testing.T) {
	for _, c := range []struct {
		oldest uint64
		kind   home.Kind
	}{{11, home.Resumed}, {12, home.Gapped}} {
		s := &script{t, relay.New(relay.Config{ID: "node"})}
		s.n.Attach(0, 1, "topic", home.Cursor{Pos: home.Position{Epoch: home.Term{N: 10, Node: "log"}}})
		require.Empty(t, s.answer(s.ask(relay.Open), relay.Log{}))
		events := s.answer(s.ask(relay.Tail), relay.Log{ID: "log", Oldest: 30, Newest: 40, Entries: []relay.Entry{entry(35, home.Term{N: 20, Node: "log"}, 1, c.oldest)}})
		require.Len(t, events, 1)
		answer := events[0].(*home.Answer)
		require.Equal(t, c.kind, answer.Kind)
		require.Len(t, answer.Records, 1)
	}
}

// This is TestResumeAcrossRestartedLog for a client that stays connected.
func TestLiveClientAcrossRestartedLog(t *testing.T) {
	for _, c := range []struct {
		oldest uint64
		asks   int
	}{{11, 0}, {12, 1}} {
		s := &script{t, relay.New(relay.Config{ID: "node"})}
		s.n.Attach(0, 1, "topic", home.Cursor{})
		require.Empty(t, s.answer(s.ask(relay.Open), relay.Log{}))
		require.Len(t, s.answer(s.ask(relay.Tail), relay.Log{ID: "log", Oldest: 1, Newest: 10}), 1)
		s.shard().Entry(time.Second, "topic", entry(35, home.Term{N: 20, Node: "log"}, 1, c.oldest))
		require.Len(t, requestsOf(s.shard()), c.asks, "what may not follow is read")
	}
}

var epoch = home.Term{N: 0, Node: "log"}

func at(offset uint64) home.Position { return home.Position{Epoch: epoch, Offset: offset} }

// logOf returns a log whose entry numbers equal their offsets.
func logOf(from, to uint64) relay.Log {
	l := relay.Log{ID: "log", Oldest: 1, Newest: to}
	for i := from; i <= to; i++ {
		l.Entries = append(l.Entries, entry(i, epoch, i, 0))
	}
	return l
}

func TestOlderEntriesAreReadOnlyForAClientThatNeedsThem(t *testing.T) {
	s := &script{t, relay.New(relay.Config{ID: "node"})}
	s.n.Attach(0, 1, "topic", home.Cursor{})
	s.n.Attach(0, 2, "topic", home.Cursor{Pos: at(9)})
	s.answer(s.ask(relay.Open), relay.Log{})
	require.Len(t, s.answer(s.ask(relay.Tail), logOf(9, 9)), 2)
	require.Empty(t, requestsOf(s.shard()))

	nowhere := home.Position{Epoch: home.Term{Node: "-"}}
	s.n.Attach(0, 5, "topic", home.Cursor{Pos: nowhere, Seen: []home.Position{{Offset: math.MaxUint64}}})
	confirm := s.ask(relay.Read)
	require.Equal(t, uint64(9), confirm.After)
	require.Equal(t, at(9), s.answer(confirm, logOf(10, 9))[0].(*home.Answer).Start)

	s.n.Attach(0, 3, "topic", home.Cursor{Pos: at(4)})
	read := s.ask(relay.Read)
	require.Zero(t, read.After)
	events := s.answer(read, logOf(3, 10))
	require.Len(t, events[0].(*home.Deliver).Records, 1)
	require.Equal(t, home.Resumed, events[1].(*home.Answer).Kind)
	require.Len(t, events[1].(*home.Answer).Records, 6)

	s.n.Attach(0, 4, "topic", home.Cursor{Pos: at(1)})
	read = s.ask(relay.Read)
	require.Equal(t, uint64(10), read.After, "the log is read only once")
	require.Equal(t, home.Gapped, s.answer(read, logOf(11, 10))[0].(*home.Answer).Kind)
}

func TestCursorRevealsReusedPositions(t *testing.T) {
	attach := func(last uint64, withheld bool) (*script, *home.Answer) {
		s := &script{t, relay.New(relay.Config{ID: "node", Withheld: func([]byte) bool { return withheld }})}
		s.n.Attach(0, 1, "topic", home.Cursor{Pos: at(3), Seen: []home.Position{at(3)}, Last: "lost"})
		s.answer(s.ask(relay.Open), relay.Log{})
		return s, s.answer(s.ask(relay.Tail), logOf(last, last))[0].(*home.Answer)
	}
	_, a := attach(3, false)
	require.Equal(t, home.Gapped, a.Kind, "another record is at the client's position")
	_, a = attach(3, true)
	require.Equal(t, home.Resumed, a.Kind, "the record may have been kept from the client")

	s, a := attach(1, false)
	require.Equal(t, home.Gapped, a.Kind)
	require.Equal(t, at(1), a.Start)
	for offset := uint64(2); offset <= 4; offset++ {
		s.shard().Entry(0, "topic", entry(offset, epoch, offset, 0))
		var want *home.Gap
		if offset <= 3 { // the client would drop the record
			want = &home.Gap{Reason: home.ReasonEpoch, From: at(offset - 1), Start: at(offset)}
		}
		require.Equal(t, want, s.n.Take().Events[0].(*home.Deliver).Gap)
	}
}

// TestContendingHubsTakeTurns has a hub lose two races. Its rival then waits, but only until the
// ticket expires.
func TestContendingHubsTakeTurns(t *testing.T) {
	writer := func(id string) *script {
		s := &script{t, relay.New(relay.Config{ID: id})}
		_, err := s.shard().Publish(0, home.Publish{Topic: "topic", ID: id})
		require.NoError(t, err)
		asks := requestsOf(s.shard())
		require.Equal(t, relay.Listen, asks[0].Kind)
		s.answer(asks[1], logOf(1, 1))
		return s
	}
	far, near := writer("far"), writer("near")
	far.shard().HandleResponse(0, new(far.ask(relay.Append)), &relay.Result{Err: relay.ErrMoved})
	far.answer(far.ask(relay.Tail), logOf(100, 100))
	far.shard().HandleResponse(0, new(far.ask(relay.Append)), &relay.Result{Err: relay.ErrMoved})
	ticket := requestsOf(far.shard())[0]
	require.Equal(t, relay.TurnTopic, ticket.Topic)

	near.shard().Turn(0, ticket.Data)
	for _, id := range []string{"2", "3"} {
		_, err := near.shard().Publish(0, home.Publish{Topic: "topic", ID: id})
		require.NoError(t, err)
	}
	near.shard().HandleResponse(0, new(near.ask(relay.Append)), &relay.Result{Count: 1, Entry: relay.Entry{Number: 2}})
	near.ask(relay.Send) // its own ticket, and no append
	near.n.Tick(time.Second)
	asks := requestsOf(near.shard())
	require.Equal(t, []string{"2", "3"}, asks[len(asks)-1].Batch.IDs)
}

// conflicted returns a node without clients whose append at offset 2 was refused, and its requests
// after it has read that the log ends at last.
func conflicted(t *testing.T, last uint64) (*script, []relay.Request) {
	s := &script{t, relay.New(relay.Config{ID: "node"})}
	_, err := s.shard().Publish(0, home.Publish{Topic: "topic", ID: "first"})
	require.NoError(t, err)
	s.answer(requestsOf(s.shard())[1], logOf(1, 1))
	s.shard().HandleResponse(0, new(s.ask(relay.Append)), &relay.Result{Err: relay.ErrMoved})
	s.answer(s.ask(relay.Tail), logOf(last, last))
	asks := requestsOf(s.shard())
	s.shard().HandleResponse(0, &asks[len(asks)-1], &relay.Result{Count: 1, Entry: relay.Entry{Number: last + 1}})
	return s, asks
}

func TestWriterFollowsASharedTopic(t *testing.T) {
	_, asks := conflicted(t, 1000)
	require.Len(t, asks, 1, "following a much busier hub would cost more than the conflicts")

	s, asks := conflicted(t, 2)
	require.Equal(t, relay.Open, asks[0].Kind)
	s.answer(asks[0], relay.Log{})
	s.answer(s.ask(relay.Tail), logOf(3, 3))
	s.shard().Entry(0, "topic", entry(9, epoch, 4, 0))
	_, err := s.shard().Publish(0, home.Publish{Topic: "topic", ID: "second"})
	require.NoError(t, err)
	a := s.ask(relay.Append)
	require.Equal(t, uint64(9), a.After)
	r, err := relay.Decode(a.Batch.Data[0])
	require.NoError(t, err)
	require.Equal(t, at(5), r.Position)

	s.shard().Entry(0, "topic", relay.Entry{Number: 10, Data: a.Batch.Data[0]}) // before the response
	s.shard().HandleResponse(0, &a, &relay.Result{Count: 1, Entry: relay.Entry{Number: 10}})
	require.Equal(t, at(5), s.n.Take().Acks[0].At)
	s.n.Tick(time.Minute)
	s.ask(relay.Close)
	require.Zero(t, s.n.Stats().Topics)
}

// A feed for the writer must not take the budget of topics with clients, nor make a client miss
// records that the broker still has.
func TestWritersFeedKeepsNoHistory(t *testing.T) {
	s, asks := conflicted(t, 2)
	s.answer(asks[0], relay.Log{})
	s.answer(s.ask(relay.Tail), logOf(3, 3))
	one := s.n.Stats().RingBytes
	for offset := uint64(4); offset <= 100; offset++ {
		s.shard().Entry(0, "topic", entry(offset, epoch, offset, 0))
	}
	require.Equal(t, one, s.n.Stats().RingBytes)

	s.n.Attach(0, 1, "topic", home.Cursor{Pos: at(50)})
	answer := s.answer(s.ask(relay.Read), logOf(1, 100))[0].(*home.Answer)
	require.Equal(t, home.Resumed, answer.Kind)
	require.Len(t, answer.Records, 50)
	s.shard().Entry(0, "topic", entry(101, epoch, 101, 0))
	require.Equal(t, 101*one, s.n.Stats().RingBytes)
}

func TestTopicIsForgottenAfterAFailedOpen(t *testing.T) {
	s := &script{t, relay.New(relay.Config{ID: "node"})}
	s.n.Attach(0, 1, "topic", home.Cursor{})
	s.n.Detach(0, 1, "topic")
	s.shard().HandleResponse(0, new(s.ask(relay.Open)), &relay.Result{Err: errDown})
	s.n.Tick(time.Minute)
	require.Zero(t, s.n.Stats().Topics)
}

func TestClientsComeAndGoWithoutCopyingTheOthers(t *testing.T) {
	const clients = 5000
	s := &script{t, relay.New(relay.Config{ID: "node"})}
	s.n.Attach(0, 1, "topic", home.Cursor{})
	require.Empty(t, s.answer(s.ask(relay.Open), relay.Log{}))
	require.Len(t, s.answer(s.ask(relay.Tail), logOf(1, 2)), 1)
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	for id := range home.ClientID(clients) {
		s.n.Attach(0, 2+id, "topic", home.Cursor{})
	}
	require.Len(t, s.n.Take().Events, clients)
	for id := range home.ClientID(clients) {
		s.n.Detach(0, 2+id, "topic")
	}
	runtime.ReadMemStats(&after)
	require.Less(t, (after.TotalAlloc-before.TotalAlloc)/clients, uint64(4<<10), "bytes per client")
}
