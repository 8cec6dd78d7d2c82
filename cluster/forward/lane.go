package forward

import (
	"context"

	"github.com/nines-go/nines/cluster"
)

// A carrier is the node as the streams use it. If the node has no port, its frames take the bulk
// lane, because a few downloads exhaust the byte budget of links through the database and would
// hold up the messages of all other parts. Over TCP, the ordinary lane has less latency.
//
// The frames of a stream must stay in order, so the choice cannot follow a link that falls back.
type carrier struct{ *cluster.Node }

func (c carrier) usesBulk() bool { return c.Addr() == "" }

func (c carrier) Post(ctx context.Context, to, topic string, payload []byte) error {
	if c.usesBulk() {
		return c.PostBulk(ctx, to, topic, payload)
	}
	return c.Node.Post(ctx, to, topic, payload)
}

// TryPost has no counterpart for the bulk lane. Its error makes the stream call Post instead.
func (c carrier) TryPost(to, topic string, payload []byte) error {
	if c.usesBulk() {
		return cluster.ErrBackpressure
	}
	return c.Node.TryPost(to, topic, payload)
}
