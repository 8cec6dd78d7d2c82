package relay_test

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/wsfanout/internal/home"
	"github.com/nines-go/nines/wsfanout/internal/relay"
)

// Two passes of an outbox queue the same rows while the broker is down, and one of them gives up.
// Its last row must not be stored before the rows that were dropped from the head of the queue.
func TestCanceledMessagesDoNotOvertakeEachOther(t *testing.T) {
	for _, sequenced := range []bool{false, true} {
		s := &script{t, relay.New(relay.Config{ID: "node", Sequenced: sequenced})}
		publish := func(now time.Duration, ids ...string) (handles []home.Handle) {
			for _, id := range ids {
				h, err := s.shard().Publish(now, home.Publish{Topic: "topic", ID: id})
				require.NoError(t, err)
				handles = append(handles, h)
			}
			return handles
		}
		abandoned := publish(0, "1", "2")
		publish(0, "1")
		abandoned = append(abandoned, publish(0, "3")...)
		respond(s.shard(), relay.Result{Err: errors.New("down")})
		publish(0, "2")
		for _, h := range abandoned {
			s.n.Cancel(h)
		}
		publish(10*time.Second, "3")
		if !sequenced {
			respond(s.shard(), relay.Result{Log: logOf(1, 1)})
		}
		require.Equal(t, []string{"1", "2", "3"}, s.ask(relay.Append).Batch.IDs)
	}
}
