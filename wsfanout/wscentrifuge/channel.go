package wscentrifuge

import (
	"github.com/centrifugal/protocol"

	"github.com/nines-go/nines/wsfanout/internal/cursor"
	"github.com/nines-go/nines/wsfanout/internal/frame"
	"github.com/nines-go/nines/wsfanout/internal/sock"
)

// An SDK learns a channel's epoch only from the result of a subscription, and then counts offsets.
// A topic's epoch changes in a failover, while its offsets continue. So a message of another epoch
// interrupts the subscription, as a gap does, and the SDK subscribes again from its position. The
// result of a recovery then waits for the first recovered message, and names the epoch of that.
//
// The states of a channel, in their usual order:
type channelState uint8

const (
	requested   channelState = iota // the hub has not responded yet
	replaying                       // the result waits for the records that follow the response
	withheld                        // the result waits for the reply to connect
	live                            // the client has the result, and gets messages
	interrupted                     // the client has been told to subscribe again
)

// A channel is a subscription. The mutex of its session guards it.
type channel struct {
	name        string
	id          uint32 // of the subscribe command; 0 for a subscription by the server
	joinLeave   bool
	mustRecover bool // see flagMustRecover

	state    channelState
	ref      uint64                    // of the latest request to the hub
	pos      frame.Position            // the client's position, once it has the result
	result   *protocol.SubscribeResult // nil once the client has it
	until    uint64                    // the offset at which replaying ends
	missed   bool                      // a record has passed while the result was withheld
	answered chan struct{}             // closed when the request is settled; nil after that
}

func newResult(recovering bool) *protocol.SubscribeResult {
	return &protocol.SubscribeResult{Recoverable: true, Positioned: true, WasRecovering: recovering}
}

// requestLocked returns the frame that subscribes c from a position. A position that is not a hub's,
// such as one from another server, starts at the topic's end.
func (s *session) requestLocked(c *channel, from frame.Position) frame.Client {
	c.state, c.ref, c.missed, c.answered = requested, s.newRefLocked(), false, make(chan struct{})
	s.channels[c.name] = c
	var at cursor.Cursor
	if epoch, err := cursor.ParseTerm(from.Epoch); err == nil && !epoch.IsZero() {
		at.Pos = cursor.Position{Epoch: epoch, Offset: from.Offset}
		at.Seen = []cursor.Position{at.Pos}
	}
	return frame.Client{Type: frame.Subscribe, Ref: c.ref, Topics: map[string]string{c.name: at.String()}}
}

func (c *channel) settle() {
	if c.answered != nil {
		close(c.answered)
		c.answered = nil
	}
}

func (s *session) topicEventLocked(ev *event) *sock.Frame {
	c := s.channels[ev.Topic]
	if c == nil && ev.Type == frame.Subscribed && ev.Ref == 0 { // The server has subscribed.
		c = &channel{name: ev.Topic, result: newResult(false)}
		s.channels[c.name] = c
	}
	switch {
	case c == nil:
	case c.state == requested && (ev.Ref != c.ref || ev.Type != frame.Subscribed && ev.Type != frame.Denied):
		// The frame belongs to an earlier subscription.
	case ev.Type == frame.Denied:
		return s.deniedLocked(c, ev)
	case c.state == requested:
		return s.respondedLocked(c, ev)
	case c.state == live:
		return s.liveEventLocked(c, ev)
	case ev.Type != frame.Message && ev.Type != frame.Skip && ev.Type != frame.Gap:
	case c.state == replaying:
		return s.replayLocked(c, ev)
	default:
		c.missed = true
	}
	return nil
}

func (s *session) deniedLocked(c *channel, ev *event) *sock.Frame {
	delete(s.channels, c.name)
	c.settle()
	switch {
	case c.result == nil:
		return s.unsubscribed(c, unsubscribeByServer, ev.Error)
	case c.id != 0:
		return s.encoding.frame(refusal(c.id, ev.Code, ev.Error))
	case ev.Code == frame.Failed: // An SDK forgets a channel that the reply to connect leaves out.
		return sock.Closing(disconnectServerError, "a subscription could not be authorized")
	}
	return nil
}

func (s *session) unsubscribed(c *channel, code uint32, reason string) *sock.Frame {
	return s.encoding.frame(push(&protocol.Push{
		Channel: c.name, Unsubscribe: &protocol.Unsubscribe{Code: code, Reason: reason},
	}))
}

func (s *session) respondedLocked(c *channel, ev *event) *sock.Frame {
	if c.result == nil { // The session has asked again for the records that it has missed.
		c.settle()
		if c.state = live; ev.Kind != frame.Resumed {
			return s.interruptLocked(c)
		}
		return nil
	}
	c.pos, c.until = frame.Position{Epoch: ev.Epoch, Offset: ev.Offset}, ev.Offset+uint64(ev.N)
	c.result.Recovered = ev.Kind == frame.Resumed
	if ev.N > 0 && ev.Kind != frame.Fresh {
		c.state = replaying
		return nil
	}
	return s.announceLocked(c)
}

// replayLocked looks for the first message of a recovery. After a failed one, it passes over all
// retained messages, because the client reloads its state instead.
func (s *session) replayLocked(c *channel, ev *event) *sock.Frame {
	c.pos = frame.Position{Epoch: ev.Epoch, Offset: ev.Offset}
	switch {
	case ev.Type == frame.Gap:
		c.result.Recovered = false
		if ev.N == 0 { // The log has changed, so the announced records may not come.
			return s.announceLocked(c)
		}
	case ev.Type == frame.Message && c.result.Recovered:
		c.result.Publications = []*protocol.Publication{ev.publication(s.encoding)}
		return s.announceLocked(c)
	}
	if ev.Offset < c.until {
		return nil
	}
	return s.announceLocked(c)
}

// announceLocked completes the result, and sends it unless it is part of the reply to connect.
func (s *session) announceLocked(c *channel) *sock.Frame {
	c.settle()
	result := c.result
	if c.mustRecover && !result.Recovered {
		delete(s.channels, c.name)
		return s.encoding.frame(failure(c.id, errorUnrecoverable, "unrecoverable position"))
	}
	result.Epoch, result.Offset = c.pos.Epoch, c.pos.Offset-uint64(len(result.Publications))
	if !s.connected {
		c.state = withheld
		return nil
	}
	if c.state, c.result = live, nil; c.id != 0 {
		return s.encoding.frame(&protocol.Reply{Id: c.id, Subscribe: result})
	}
	return s.encoding.frame(push(&protocol.Push{Channel: c.name, Subscribe: &protocol.Subscribe{
		Recoverable: true, Positioned: true, Epoch: result.Epoch, Offset: result.Offset,
	}}))
}

func (s *session) liveEventLocked(c *channel, ev *event) *sock.Frame {
	switch {
	case ev.Type == frame.Message && ev.Epoch == c.pos.Epoch:
		c.pos.Offset = ev.Offset
		return ev.push(s.encoding)
	case ev.Type == frame.Ephemeral && c.id == 0 && s.encoding == protobuf:
		// Without an offset, centrifuge-js 5.7 would next recover from offset 0.
		pub := &protocol.Publication{Offset: c.pos.Offset, Data: ev.data}
		return s.encoding.frame(push(&protocol.Push{Channel: c.name, Pub: pub}))
	case ev.Type == frame.Ephemeral:
		return ev.push(s.encoding)
	case ev.Type == frame.Message, ev.Type == frame.Gap:
		return s.interruptLocked(c)
	case ev.Type == frame.Presence && c.joinLeave:
		var pushes []*protocol.Reply
		for _, user := range ev.Join {
			pushes = append(pushes, push(&protocol.Push{Channel: c.name, Join: &protocol.Join{Info: infoOf(user)}}))
		}
		for _, user := range ev.Leave {
			pushes = append(pushes, push(&protocol.Push{Channel: c.name, Leave: &protocol.Leave{Info: infoOf(user)}}))
		}
		return s.encoding.frame(pushes...)
	}
	return nil
}

// infoOf describes a user as one client, because the hub's presence counts users.
func infoOf(user string) *protocol.ClientInfo { return &protocol.ClientInfo{User: user, Client: user} }

// interruptLocked makes the client recover from its position. An SDK renews a subscription by the
// server only by reconnecting.
func (s *session) interruptLocked(c *channel) *sock.Frame {
	if c.state = interrupted; c.id == 0 {
		return sock.Closing(disconnectInsufficientState, "insufficient state")
	}
	return s.unsubscribed(c, unsubscribeInsufficientState, "insufficient state")
}
