package wsfanout

import (
	"github.com/nines-go/nines/wsfanout/internal/frame"
	"github.com/nines-go/nines/wsfanout/internal/presence"
	"github.com/nines-go/nines/wsfanout/internal/sock"
)

// updatePresence gives the presence tracker an input and sends the messages that result.
func (d *delivery) updatePresence(input func(*presence.Tracker)) {
	d.withLock(func() {
		input(d.presence)
		d.flushPresenceLocked()
	})
}

// flushPresenceLocked passes the tracker's output on to peers, waiting queries and subscribers.
func (d *delivery) flushPresenceLocked() {
	out := d.presence.Take()
	for _, s := range out.Sends {
		d.up.sendPresence(s.To, s.Message)
	}
	for _, users := range out.Responses {
		if response := d.queries[users.QueryID]; response != nil && !users.NotLeader {
			delete(d.queries, users.QueryID)
			response <- users
		}
	}
	for _, change := range out.Changes {
		if t := d.topics[change.Topic]; t != nil {
			d.announceLocked(t, presenceFrame(change))
		}
	}
}

func presenceFrame(u presence.Users) *sock.Frame {
	f := frame.Server{Type: frame.Presence, Topic: u.Topic, Count: u.Count, Full: u.All}
	if u.All {
		f.Users = u.Join
	} else {
		f.Join, f.Leave = u.Join, u.Leave
	}
	return sock.Text(frame.Marshal(f))
}

// announceLocked sends a change of presence to the subscribers of a topic.
func (d *delivery) announceLocked(t *localTopic, change *sock.Frame) {
	for _, s := range t.subs {
		if !s.hasRoster {
			d.sendRosterLocked(s)
		} else if s.conn.paused() || !s.conn.sock.Offer(change, t.lane()) {
			s.hasRoster = false // it gets the whole roster when its socket has drained
			d.awaitDrainLocked(s)
		}
	}
}

// sendRosterLocked sends the roster, the complete list of a Told topic's users, to a subscriber
// that lacks it.
func (d *delivery) sendRosterLocked(s *subscriber) {
	if s.hasRoster || s.topic.opts.Presence != Told || s.state == stateAttaching || s.conn.paused() ||
		s.conn.kind == inProcess {
		return
	}
	if users, ok := d.presence.Known(s.topic.name); ok {
		if s.hasRoster = s.conn.sock.Offer(presenceFrame(users), sock.Direct); !s.hasRoster {
			d.awaitDrainLocked(s)
		}
	}
}
