package wscentrifuge

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/centrifugal/protocol"

	"github.com/nines-go/nines/wsfanout"
	"github.com/nines-go/nines/wsfanout/internal/frame"
	"github.com/nines-go/nines/wsfanout/internal/sock"
)

// A member is a connection in a channel. Its JSON is its name in the presence of all hubs.
type member struct {
	Client   string `json:"c"`
	User     string `json:"u"`
	Joined   int64  `json:"t"` // in Unix microseconds
	ConnInfo []byte `json:"i,omitempty"`
	ChanInfo []byte `json:"s,omitempty"`
}

// checkInfo refuses info that is too large for presence.
func checkInfo(source string, info []byte) error {
	if len(info) > 1<<10 {
		return fmt.Errorf("wscentrifuge: %s has %d bytes: shorten it to 1 KiB", source, len(info))
	}
	return nil
}

// Identified calls Config.ConnInfo for an authenticated connection, and reports whether presence
// lists it by connection.
func (s *session) Identified(id wsfanout.Identity) (perConn bool, err error) {
	if s.cfg.ConnInfo != nil {
		s.info = s.cfg.ConnInfo(id)
		s.user = id.User
	}
	return s.cfg.ConnInfo != nil, checkInfo("Config.ConnInfo", s.info)
}

// Member returns the name of this connection in a topic's presence.
func (s *session) Member(topic string) string {
	info := s.tokenOf(topic).grant().Info
	s.mu.Lock()
	defer s.mu.Unlock()
	return string(frame.Marshal(member{s.client, s.user, time.Now().UnixMicro(), s.info, info}))
}

// updateInfo makes a channel's presence show the info of a refreshed token.
func (r request) updateInfo(name string, info []byte) {
	r.conn.RenameMember(name, func(old string) string {
		m := r.members([]string{old})[0]
		m.ChanInfo = info
		return string(frame.Marshal(m))
	})
}

// updates reports whether m is the same subscription as other, with different info.
func (m member) updates(other member) bool {
	return m.Joined != 0 && m.Joined == other.Joined && m.Client == other.Client &&
		!bytes.Equal(m.ChanInfo, other.ChanInfo)
}

// members decodes names from the hub's presence. A user counts as one client.
func (s *session) members(names []string) []member {
	all := make([]member, len(names))
	for i, name := range names {
		if s.cfg.ConnInfo == nil || json.Unmarshal([]byte(name), &all[i]) != nil {
			all[i] = member{Client: name, User: name}
		}
	}
	return all
}

func (m member) info(e encoding) *protocol.ClientInfo {
	return &protocol.ClientInfo{Client: m.Client, User: m.User, ConnInfo: e.payload(m.ConnInfo), ChanInfo: e.payload(m.ChanInfo)}
}

// presenceEventLocked translates a presence frame into join and leave pushes. Those for a change
// are encoded once for all subscribers.
func (s *session) presenceEventLocked(c *channel, ev *event) *sock.Frame {
	presenceAt := c.presenceAt
	c.presenceAt = time.Now().UnixMicro()
	if !ev.Full {
		p := &ev.pushes[s.encoding]
		p.once.Do(func() { p.frame = s.changes(c.name, s.members(ev.Join), s.members(ev.Leave)) })
		return p.frame
	}

	// A whole list can hold the connection's own join and later ones, which get no other event.
	all := s.members(ev.Users)
	self := slices.IndexFunc(all, func(m member) bool { return m.Client == s.client })
	if self < 0 {
		return nil
	}
	since := max(presenceAt, all[self].Joined)
	return s.changes(c.name, slices.DeleteFunc(all, func(m member) bool { return m.Joined < since }), nil)
}

// changes returns the pushes for joins and leaves. It puts leaves first, because a connection that
// has subscribed again is in both lists. One that has only changed its info gets no event.
func (s *session) changes(name string, joined, left []member) *sock.Frame {
	var pushes []*protocol.Reply
	for _, m := range left {
		if slices.ContainsFunc(joined, m.updates) {
			continue
		}
		pushes = append(pushes, push(&protocol.Push{Channel: name, Leave: &protocol.Leave{Info: m.info(s.encoding)}}))
	}
	for _, m := range joined {
		if slices.ContainsFunc(left, m.updates) {
			continue
		}
		pushes = append(pushes, push(&protocol.Push{Channel: name, Join: &protocol.Join{Info: m.info(s.encoding)}}))
	}
	return s.encoding.frame(pushes...)
}

// presence replies to a presence or a presence stats command.
func (r request) presence() {
	name := r.command.GetPresence().GetChannel() + r.command.GetPresenceStats().GetChannel()
	names, count, code := r.conn.Presence(r.ctx, name, r.command.Presence != nil)

	// With ConnInfo, count is that of the connections, so the users are counted separately.
	users := count
	if code == "" && r.command.Presence == nil && r.cfg.ConnInfo != nil {
		var err error
		if users, err = r.hub.PresenceCount(r.ctx, name); err != nil {
			code = frame.Failed
		}
	}

	switch {
	case code != "":
		r.reply(refusal(0, code, ""))
	case r.command.Presence == nil:
		stats := &protocol.PresenceStatsResult{NumClients: uint32(count), NumUsers: uint32(min(users, count))}
		r.reply(&protocol.Reply{PresenceStats: stats})
	case len(names) < count:
		r.reply(failure(0, errorLimitExceeded, "too many users to list: ask for the presence stats"))
	default:
		result := &protocol.PresenceResult{Presence: map[string]*protocol.ClientInfo{}}
		for _, m := range r.members(names) {
			result.Presence[m.Client] = m.info(r.encoding)
		}
		r.reply(&protocol.Reply{Presence: result})
	}
}
