package wsfanout_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/internal/bubble"
	"github.com/nines-go/nines/wsfanout"
)

// The subscriber's last message has the ID "last", and the fill has a message with the ID "order".
func TestIDUsedAgainAfterAGap(t *testing.T) {
	type step struct {
		wait     time.Duration
		id, data string
	}
	const later = 7 * time.Minute
	for name, c := range map[string]struct {
		before, after []step // the gap
		epoch         string // of the filled message, if it has a position
		want          []string
	}{
		"in the log with another encoding":  {before: []step{{0, "last", "x"}, {0, "order", "PAID"}}},
		"published just after the fill":     {after: []step{{0, "order", "PAID"}}},
		"retried":                           {after: []step{{time.Minute, "order", "paid"}}},
		"with other data":                   {after: []step{{time.Minute, "order", "sent"}}, want: []string{"sent"}},
		"just after a fill from the outbox": {epoch: "1.gone", after: []step{{0, "order", "sent"}}, want: []string{"sent"}},
		"with the same data much later":     {after: []step{{later, "order", "paid"}}, want: []string{"paid"}},
		"of the last message":               {after: []step{{0, "last", "new"}}, want: []string{"new"}},
		"twice after the gap":               {after: []step{{0, "x", "1"}, {later, "x", "1"}}, want: []string{"1", "1"}},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				s := hubInBubble(t, wsfanout.Config{FillGap: func(context.Context, wsfanout.Gap) ([]wsfanout.Message, error) {
					return []wsfanout.Message{{ID: "order", Data: []byte("paid"), Position: wsfanout.Position{Epoch: c.epoch}}}, nil
				}})
				play := func(steps ...step) {
					for _, m := range steps {
						time.Sleep(m.wait)
						_, err := s.hub.Publish(t.Context(), "room", []byte(m.data), &wsfanout.PublishOptions{ID: m.id})
						require.NoError(t, err)
					}
				}
				play(c.before...)
				sub := subscribeHere(t, s, "1|1.gone:1|1.gone:1|last")
				require.True(t, nextEvent(t, sub).Filled)
				require.Equal(t, "paid", string(nextEvent(t, sub).Data))
				play(append(c.after, step{id: "end"})...)
				var got []string
				for e := nextEvent(t, sub); e.ID != "end"; e = nextEvent(t, sub) {
					got = append(got, string(e.Data))
				}
				require.Equal(t, c.want, got)
			})
		})
	}
}
