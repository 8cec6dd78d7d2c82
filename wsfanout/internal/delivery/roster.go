package delivery

import (
	"context"
	"net"
	"time"

	"github.com/nines-go/nines/wsfanout/internal/frame"
	"github.com/nines-go/nines/wsfanout/internal/presence"
	"github.com/nines-go/nines/wsfanout/internal/sock"
)

// UpdatePresence gives the presence tracker an input and sends the messages that result.
func (d *Delivery) UpdatePresence(input func(*presence.Tracker)) {
	d.WithLock(func() {
		input(d.presence)
		d.flushPresenceLocked()
	})
}

// RenameMemberLocked replaces the name under which a topic lists a connection, if it does.
func (d *Delivery) RenameMemberLocked(c *Client, topic string, rename func(old string) string) {
	if c.PerConn == nil || c.PerConn.ByTopic[topic] == "" {
		return
	}

	old := c.PerConn.ByTopic[topic]
	name := rename(old)
	if name == old {
		return
	}

	c.PerConn.ByTopic[topic] = name
	d.presence.Rename(time.Now(), presence.ConnsOf(topic), old, name)
	d.flushPresenceLocked()
}

// flushPresenceLocked passes the tracker's output on to peers, waiting queries and subscribers.
func (d *Delivery) flushPresenceLocked() {
	out := d.presence.Take()
	for _, s := range out.Sends {
		d.up.SendPresence(s.To, s.Message)
	}

	for _, users := range out.Responses {
		if response := d.queries[users.QueryID]; response != nil && !users.NotLeader {
			delete(d.queries, users.QueryID)
			response <- users
		}
	}

	for _, change := range out.Changes {
		topic, conns := presence.TopicOf(change.Topic)
		if t := d.Topics[topic]; t != nil {
			d.announceLocked(t, conns, presenceFrame(topic, change))
		}
	}
}

// presenceFrame returns the frame for a topic's whole roster, or for a change of it.
func presenceFrame(topic string, u presence.Users) *sock.Frame {
	f := frame.Server{Type: frame.Presence, Topic: topic, Count: u.Count, Full: u.All}
	if u.All {
		f.Users = u.Join
	} else {
		f.Join = u.Join
		f.Leave = u.Leave
	}
	return sock.Text(frame.Marshal(f))
}

// announceLocked sends a change of presence to a topic's subscribers. With conns, the change lists
// connections and goes to the clients that have PerConn. Otherwise it lists users and goes to the
// other clients.
func (d *Delivery) announceLocked(t *Topic, conns bool, change *sock.Frame) {
	for _, s := range t.Subs {
		if conns != (s.conn.PerConn != nil) {
			continue
		}

		if !s.hasRoster {
			d.sendRosterLocked(s)
		} else if s.conn.Paused() || !s.conn.Sock.Offer(change, t.lane()) {
			s.hasRoster = false // it gets the whole roster when its socket has drained
			d.awaitDrainLocked(s)
		}
	}
}

// sendRosterLocked sends the roster, the complete list of a Told topic's users, to a subscriber
// that lacks it.
func (d *Delivery) sendRosterLocked(s *Subscriber) {
	if s.hasRoster || !s.Told() {
		return
	}
	if s.state == stateAttaching || s.conn.Paused() || s.conn.InProcess {
		return
	}

	name := s.topic.name
	if s.conn.PerConn != nil {
		name = presence.ConnsOf(name)
	}
	if users, ok := d.presence.Known(name); ok {
		s.hasRoster = s.conn.Sock.Offer(presenceFrame(s.topic.name, users), sock.Direct)
		if !s.hasRoster {
			d.awaitDrainLocked(s)
		}
	}
}

// presenceRetry is the interval at which a query is repeated until the topic's leader responds.
const presenceRetry = 250 * time.Millisecond

// QueryPresence requests a topic's users from its leader, and repeats the query until a leader
// responds.
func (d *Delivery) QueryPresence(ctx context.Context, topic string, countOnly bool) (presence.Users, error) {
	response := make(chan presence.Users, 1)
	var id uint64
	d.WithLock(func() {
		d.lastQuery++
		id = d.lastQuery
		d.queries[id] = response
	})
	defer d.WithLock(func() { delete(d.queries, id) })

	for {
		d.UpdatePresence(func(t *presence.Tracker) { t.Query(id, topic, countOnly) })
		select {
		case users := <-response:
			return users, nil
		case <-ctx.Done():
			return presence.Users{}, context.Cause(ctx)
		case <-time.After(presenceRetry):
		case <-d.done:
			return presence.Users{}, net.ErrClosed
		}
	}
}

// ResyncPresence enqueues a step that replaces the reports of a node.
func (d *Delivery) ResyncPresence(node string) {
	d.Later(func() {
		d.presence.Resync(time.Now(), node)
		d.flushPresenceLocked()
	})
}
