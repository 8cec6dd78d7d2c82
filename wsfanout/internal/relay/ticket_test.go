package relay_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/wsfanout/internal/home"
	"github.com/nines-go/nines/wsfanout/internal/relay"
)

// An outbox may queue hundreds of rows that another node has relayed, and each takes a request.
func TestDuplicatePassesTheTurn(t *testing.T) {
	contender := func(hub string) (s *script, ticket []byte) {
		s = &script{t, relay.New(relay.Config{ID: hub})}
		for _, id := range []string{"1", "2"} {
			_, err := s.shard().Publish(0, home.Publish{Topic: "topic", ID: id})
			require.NoError(t, err)
		}
		respond(s.shard(), relay.Result{Log: logOf(1, 1)})
		respond(s.shard(), relay.Result{Err: relay.ErrMoved})
		respond(s.shard(), relay.Result{Log: logOf(100, 100)})
		respond(s.shard(), relay.Result{Err: relay.ErrMoved})
		asks := requestsOf(s.shard())
		require.Equal(t, relay.TurnTopic, asks[0].Topic)
		s.answer(asks[1], logOf(200, 200))
		return s, asks[0].Data
	}
	first, _ := contender("a")
	_, ticket := contender("b")
	first.shard().Turn(0, ticket)
	first.shard().HandleResponse(0, new(first.ask(relay.Append)), &relay.Result{Duplicate: true})
	first.ask(relay.Send) // a ticket behind that of the other hub, and no append
}
