package wsfanout

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/nines-go/nines/wsfanout/internal/presence"
)

var errNoLeader = errors.New("wsfanout: presence: the topic has no leader; retry after the failover")

// Presence returns the sorted names of the users who are subscribed to the topic on any node.
// A user stays listed for 5 s after disconnecting, so that a reconnect goes unnoticed. The users of
// a failed node disappear with it. The result lags by a few milliseconds and may be incomplete
// while the topic moves to another node. If no node leads the topic, Presence waits up to 10 s.
func (h *Hub) Presence(ctx context.Context, topic string) ([]string, error) {
	users, err := h.queryPresence(ctx, topic, false)
	return users.Join, err
}

// PresenceCount returns the number of users that Presence would return.
func (h *Hub) PresenceCount(ctx context.Context, topic string) (int, error) {
	users, err := h.queryPresence(ctx, topic, true)
	return users.Count, err
}

func (h *Hub) queryPresence(ctx context.Context, topic string, countOnly bool) (presence.Users, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, h.cfg.timeouts.query, errNoLeader)
	defer cancel()

	users, err := h.delivery.QueryPresence(ctx, topic, countOnly)
	if h.closed() {
		return presence.Users{}, ErrClosed
	}

	if b := h.proto.peers.bus; b != nil && errors.Is(err, errNoLeader) {
		if cause := b.Err(); cause != nil {
			err = fmt.Errorf("wsfanout: presence: the broker is failing; retry when it is back: %w", cause)
		}
	}
	return users, err
}

// receivePresence gives the tracker a peer's message. It calls Config.Topic first, because
// application code must not run under the lock.
func (h *Hub) receivePresence(from string, m *presence.Message) {
	for i := range m.Reports {
		report := &m.Reports[i]
		_ = callRecovering(h.log, "Topic", func() error {
			_, conns := presence.TopicOf(report.Topic)
			report.Announce = conns || h.cfg.optionsOf(report.Topic).Presence == Told
			return nil
		})
	}
	h.delivery.UpdatePresence(func(t *presence.Tracker) { t.Receive(time.Now(), from, m) })
}
