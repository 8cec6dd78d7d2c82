package wsfanout

import (
	"context"
	"errors"
	"time"

	"github.com/nines-go/nines/wsfanout/internal/presence"
)

// presenceRetry is the interval at which a query is repeated until the topic's leader responds.
const presenceRetry = 250 * time.Millisecond

var errNoLeader = errors.New("wsfanout: presence: the topic has no leader; retry after the failover")

// Presence returns the sorted names of the users who are subscribed to the topic on any node.
// A user stays listed for 5 s after disconnecting, so that a reconnect goes unnoticed. The users of
// a failed node disappear with it. The result lags by a few milliseconds and may be incomplete
// while the topic moves to another node. If no node leads the topic, Presence waits up to 10 s.
func (h *Hub) Presence(ctx context.Context, topic string) ([]string, error) {
	users, err := h.delivery.queryPresence(ctx, topic, false)
	return users.Join, err
}

// PresenceCount returns the number of users that Presence would return.
func (h *Hub) PresenceCount(ctx context.Context, topic string) (int, error) {
	users, err := h.delivery.queryPresence(ctx, topic, true)
	return users.Count, err
}

// queryPresence asks the topic's leader for its users, and repeats the query until a leader
// responds.
func (d *delivery) queryPresence(ctx context.Context, topic string, countOnly bool) (presence.Users, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, d.cfg.timeouts.query, errNoLeader)
	defer cancel()
	response := make(chan presence.Users, 1)
	var id uint64
	d.withLock(func() {
		d.lastQuery++
		id = d.lastQuery
		d.queries[id] = response
	})
	defer d.withLock(func() { delete(d.queries, id) })
	for !isClosed(d.done) {
		d.updatePresence(func(t *presence.Tracker) { t.Query(id, topic, countOnly) })
		select {
		case users := <-response:
			return users, nil
		case <-ctx.Done():
			return presence.Users{}, context.Cause(ctx)
		case <-time.After(presenceRetry):
		case <-d.done:
		}
	}
	return presence.Users{}, ErrClosed
}

// receivePresence gives the tracker a peer's message. It calls Config.Topic first, because
// application code must not run under the lock.
func (d *delivery) receivePresence(from string, m *presence.Message) {
	for i := range m.Reports {
		report := &m.Reports[i]
		_ = callRecovering(d.log, "Topic", func() error {
			report.Announce = d.cfg.optionsOf(report.Topic).Presence == Told
			return nil
		})
	}
	d.updatePresence(func(t *presence.Tracker) { t.Receive(time.Now(), from, m) })
}
