package wsfanout

import (
	"github.com/nines-go/nines/wsfanout/internal/frame"
	"github.com/nines-go/nines/wsfanout/internal/presence"
	"github.com/nines-go/nines/wsfanout/internal/sock"
)

// track gives the presence tracker an input and carries out its output.
func (d *delivery) track(input func(*presence.Tracker)) {
	d.with(func() {
		input(d.presence)
		d.flushPresenceLocked()
	})
}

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
		if r := d.rooms[change.Topic]; r != nil {
			d.announceLocked(r, presenceFrame(change))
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
func (d *delivery) announceLocked(r *room, change *sock.Frame) {
	for _, s := range r.subs {
		if !s.told {
			d.rollLocked(s)
		} else if s.conn.held || !s.conn.sock.Offer(change, r.lane()) {
			s.told = false // it gets the whole roster when its socket has drained
			d.wakeLocked(s)
		}
	}
}

// rollLocked sends the whole roster to a subscriber that lacks it.
func (d *delivery) rollLocked(s *sub) {
	if s.told || s.room.opts.Presence != Told || s.mode == waiting || s.conn.held {
		return
	}
	if users, ok := d.presence.Known(s.room.topic); ok {
		if s.told = s.conn.sock.Offer(presenceFrame(users), sock.Direct); !s.told {
			d.wakeLocked(s)
		}
	}
}
