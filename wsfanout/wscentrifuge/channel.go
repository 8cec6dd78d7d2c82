package wscentrifuge

import (
	"time"

	"github.com/centrifugal/protocol"

	"github.com/nines-go/nines/wsfanout/internal/cursor"
	"github.com/nines-go/nines/wsfanout/internal/frame"
	"github.com/nines-go/nines/wsfanout/internal/gateway"
	"github.com/nines-go/nines/wsfanout/internal/sock"
)

// An SDK learns a channel's epoch only from the result of a subscription, and then counts offsets.
// A topic's epoch changes in a failover, while its offsets continue. An offset under an older epoch
// could belong to either side of a partition, so the SDK must learn the new one. The server announces
// its own subscriptions again. Any other is interrupted, and the SDK subscribes again from its
// position. The result of a recovery waits for the first recovered message, and names its epoch.
//
// Some SDKs renew a subscription by the server only by reconnecting. If a topic's epoch is about to
// change, they get a cursor.Span of both epochs, so that one reconnect serves all their topics.
//
// The states of a channel, in their usual order:
type channelState uint8

const (
	requested   channelState = iota // the hub has not responded yet
	replaying                       // the result waits for the records that follow the response
	withheld                        // the result waits for the reply to connect
	live                            // the client has the result, and gets messages
	interrupted                     // the client has been asked to subscribe again
	expired                         // likewise, but the hub has ended the subscription
)

// A channel is a subscription. The mutex of its session guards it.
type channel struct {
	name        string
	id          uint32    // of the subscribe command; 0 for a subscription by the server
	requestedAt time.Time // when that command arrived
	mustRecover bool      // see flagMustRecover
	data        []byte    // see SubscribeData

	state      channelState
	token      *token                    // nil if the hub's Authorize decides
	late       bool                      // the SDK may have stopped waiting before the result arrived
	presenceAt int64                     // when the client was last sent presence, as in member.Joined
	ref        uint64                    // of the latest request to the hub
	pos        frame.Position            // the client's position, once it has the result
	result     *protocol.SubscribeResult // nil once the client has it
	until      uint64                    // the offset at which replaying ends
	span       string                    // from the hub's response; it may become pos.Epoch
	missed     bool                      // a record or join has passed while the result was withheld
	settled    chan struct{}             // closed when the request is settled; nil after that
}

// newResult returns the result of a subscription before its position is known.
func newResult(recovering bool) *protocol.SubscribeResult {
	return &protocol.SubscribeResult{Recoverable: true, Positioned: true, WasRecovering: recovering}
}

// requestLocked returns the frame that subscribes c from a position. A position that is not a hub's,
// such as one from another server, starts at the topic's end.
func (s *session) requestLocked(c *channel, from frame.Position) frame.Client {
	c.state = requested
	c.ref = s.newRefLocked()
	c.missed = false
	c.settled = make(chan struct{})
	s.channels[c.name] = c

	var at cursor.Cursor
	if epoch, err := cursor.ParseTerm(cursor.EpochAt(from.Epoch, from.Offset)); err == nil && !epoch.IsZero() {
		at.Pos = cursor.Position{Epoch: epoch, Offset: from.Offset}
		at.Seen = []cursor.Position{at.Pos}
	}
	return frame.Client{Type: frame.Subscribe, Ref: c.ref, Topics: map[string]string{c.name: at.String()}}
}

// replaceable reports whether another subscribe command is a retry, which error 105 would end.
func (c *channel) replaceable() bool {
	mayLackResult := c.id != 0 && (c.result != nil || c.late)
	return c.state == interrupted || c.state == expired || mayLackResult
}

// settle ends the wait of await.
func (c *channel) settle() {
	if c.settled != nil {
		close(c.settled)
		c.settled = nil
	}
}

// topicEventLocked applies a frame of a topic to its channel, and returns what the client gets for
// it, if anything.
func (s *session) topicEventLocked(ev *event) *sock.Frame {
	c := s.channels[ev.Topic]
	subscribedByServer := ev.Type == frame.Subscribed && ev.Ref == 0
	if subscribedByServer && (c == nil || c.state == expired) {
		c = &channel{name: ev.Topic, result: newResult(false)}
		s.channels[c.name] = c
	}

	switch {
	case c == nil, c.state == expired:
	case c.state == requested && !c.isResponse(ev):
		// The frame belongs to an earlier subscription.
	case ev.Type == frame.Denied:
		return s.deniedLocked(c, ev)
	case c.state == requested:
		return s.respondedLocked(c, ev)
	case c.state == live:
		return s.liveEventLocked(c, ev)
	case ev.Type == frame.Presence && c.state == withheld && s.cfg.ConnInfo != nil:
		c.missed = true
	case ev.Type != frame.Message && ev.Type != frame.Skip && ev.Type != frame.Gap: // not a record
	case c.state == replaying:
		return s.replayLocked(c, ev)
	default:
		c.missed = true
	}
	return nil
}

// isResponse reports whether a frame is the hub's response to the channel's latest request.
func (c *channel) isResponse(ev *event) bool {
	return ev.Ref == c.ref && (ev.Type == frame.Subscribed || ev.Type == frame.Denied)
}

// replacesExpiredToken names the SDKs that subscribe again after unsubscribeExpired.
// They may wait for a token for any length of time.
var replacesExpiredToken = map[string]bool{"js": true, "swift": true, "java": true, "go": true, "python": true}

// deniedLocked ends a channel that the hub has refused or ended. A client that has the result gets
// an unsubscribe push, and one whose command still waits for it gets an error.
func (s *session) deniedLocked(c *channel, ev *event) *sock.Frame {
	delete(s.channels, c.name)
	c.settle()

	switch {
	case c.result == nil && c.deniedForExpiry(ev):
		if !replacesExpiredToken[s.hello.Name] {
			s.channels[c.name] = &channel{name: c.name, state: expired}
			s.expectSubscribeLocked(s.channels[c.name])
		}
		return s.encoding.frame(c.unsubscribed(unsubscribeExpired, ev.Error))
	case c.result == nil:
		return s.encoding.frame(c.unsubscribed(unsubscribeByServer, ev.Error))
	case c.id != 0:
		return s.encoding.frame(c.token.refusal(c.id, ev.Code, ev.Error))
	case ev.Code == frame.Failed: // An SDK forgets a channel that the reply to connect leaves out.
		return sock.Closing(disconnectServerError, "a subscription could not be authorized")
	}
	return nil
}

// deniedForExpiry reports whether the cause of a denied frame is that the channel's token has
// expired.
func (c *channel) deniedForExpiry(ev *event) bool {
	return ev.Code == gateway.Expired || (ev.Code == frame.Forbidden && c.token.grant().expired())
}

// unsubscribed returns the push that ends the subscription.
func (c *channel) unsubscribed(code uint32, reason string) *protocol.Reply {
	return push(&protocol.Push{Channel: c.name, Unsubscribe: &protocol.Unsubscribe{Code: code, Reason: reason}})
}

// respondedLocked handles the hub's response to a request of requestLocked.
func (s *session) respondedLocked(c *channel, ev *event) *sock.Frame {
	if c.result == nil { // The session has subscribed again for the records that it has missed.
		c.settle()
		c.state = live
		if ev.Kind != frame.Resumed {
			return s.interruptLocked(c)
		}
		return nil
	}

	c.pos = frame.Position{Epoch: ev.Epoch, Offset: ev.Offset}
	c.until = ev.Offset + uint64(ev.N)
	c.span = ev.Span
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

	if c.id == 0 && !takesNewEpoch[s.hello.Name] && c.precedesNewEpoch() {
		// This SDK would have to reconnect for the next epoch, so it gets both now.
		c.pos.Epoch = c.span
	}
	result.Epoch = c.pos.Epoch
	result.Offset = c.pos.Offset - uint64(len(result.Publications))

	if !s.connected {
		c.state = withheld
		return nil
	}

	c.state = live
	c.result = nil
	if c.id != 0 {
		c.late = time.Since(c.requestedAt) > 3*time.Second // SDKs wait 5 s, including the network's delay.
		result.Expires, result.Ttl = c.token.ttl()
		return s.encoding.frame(&protocol.Reply{Id: c.id, Subscribe: result})
	}
	return s.encoding.frame(c.subscribed(result.Offset))
}

// precedesNewEpoch reports whether the client's position is in the first epoch of c.span.
func (c *channel) precedesNewEpoch() bool {
	return cursor.EpochAt(c.span, 0) == c.pos.Epoch && cursor.EpochAt(c.span, c.pos.Offset) == c.pos.Epoch
}

// subscribed returns the push that announces a subscription by the server at an offset.
func (c *channel) subscribed(offset uint64) *protocol.Reply {
	return push(&protocol.Push{
		Channel: c.name,
		Subscribe: &protocol.Subscribe{
			Recoverable: true,
			Positioned:  true,
			Epoch:       c.pos.Epoch,
			Offset:      offset,
		},
	})
}

// takesNewEpoch names the SDKs that heed a second subscribe push. Those for Go and Python ignore it.
var takesNewEpoch = map[string]bool{"js": true, "dart": true, "swift": true, "java": true}

// liveEventLocked translates a frame for a client that has its result. A message of an epoch that
// the client does not know is preceded by a new subscribe push if the SDK heeds one. Otherwise it
// interrupts the subscription, as a gap does.
func (s *session) liveEventLocked(c *channel, ev *event) *sock.Frame {
	switch {
	case ev.Type == frame.Message && (ev.Epoch == c.pos.Epoch || ev.Epoch == cursor.EpochAt(c.pos.Epoch, ev.Offset)):
		c.pos.Offset = ev.Offset
		return ev.push(s.encoding)
	case ev.Type == frame.Message && c.id == 0 && takesNewEpoch[s.hello.Name]:
		c.pos = frame.Position{Epoch: ev.Epoch, Offset: ev.Offset}
		return s.encoding.frame(c.subscribed(ev.Offset-1), push(&protocol.Push{Channel: c.name, Pub: ev.publication(s.encoding)}))
	case ev.Type == frame.Ephemeral && c.id == 0 && s.encoding == protobuf:
		// Without an offset, centrifuge-js 5.7 would next recover from offset 0.
		pub := &protocol.Publication{Offset: c.pos.Offset, Data: ev.data}
		return s.encoding.frame(push(&protocol.Push{Channel: c.name, Pub: pub}))
	case ev.Type == frame.Ephemeral:
		return ev.push(s.encoding)
	case ev.Type == frame.Message, ev.Type == frame.Gap:
		return s.interruptLocked(c)
	case ev.Type == frame.Presence:
		return s.presenceEventLocked(c, ev)
	}
	return nil
}

// interruptLocked makes the client recover from its position. An SDK renews a subscription by the
// server only by reconnecting.
func (s *session) interruptLocked(c *channel) *sock.Frame {
	c.state = interrupted
	if c.id == 0 {
		return sock.Closing(disconnectInsufficientState, "insufficient state")
	}
	s.expectSubscribeLocked(c)
	return s.encoding.frame(c.unsubscribed(unsubscribeInsufficientState, "insufficient state"))
}

// expectSubscribeLocked makes the client reconnect unless it soon replaces or ends c. Before 0.19.1,
// centrifuge-dart subscribes again only on a new connection, and an app can give it any name.
func (s *session) expectSubscribeLocked(c *channel) {
	wait := responseTimeout
	conn := s.conn
	if s.hello.Name == "dart" {
		wait = 2 * time.Second
	}

	time.AfterFunc(wait, func() {
		s.mu.Lock()
		stuck := s.channels[c.name] == c
		s.mu.Unlock()
		if stuck {
			conn.Close(disconnectInsufficientState, "insufficient state")
		}
	})
}
