package wscentrifuge

import (
	"context"
	"slices"
	"time"

	"github.com/centrifugal/protocol"

	"github.com/nines-go/nines/wsfanout/internal/frame"
	"github.com/nines-go/nines/wsfanout/internal/sock"
)

// responseTimeout bounds a wait for a topic's leader. An SDK has given up by then.
const responseTimeout = 30 * time.Second

// flagMustRecover in a subscribe command requests an error in place of a failed recovery. An SDK
// with the option getState sets it, and reloads the app's state only after that error.
const flagMustRecover = 2

// await waits until the hub has settled a request. Otherwise it closes the socket and returns false.
func (r request) await(c *channel) bool {
	var settled chan struct{}
	r.locked(func() { settled = c.settled })
	if settled == nil {
		return true
	}

	select {
	case <-settled:
		return true
	case <-r.ctx.Done():
	case <-time.After(responseTimeout):
		r.conn.Close(disconnectServerError, "a subscription did not start in time")
	}
	return false
}

// connect handles the connect command. It runs after the hub's OnConnect, so the reply can hold the
// subscriptions made there.
func (r request) connect() {
	connect := r.command.Connect
	var again bool
	r.locked(func() {
		again = r.session.conn != nil
		r.session.conn = r.conn
	})
	if again { // A connection may send only one connect command.
		r.malformed()
		return
	}

	// Recover the subscriptions for which the command has a position. Their results are part of the
	// reply.
	var recovering []*channel
	var requests []frame.Client
	r.locked(func() {
		for name, sub := range connect.Subs {
			if sub.GetRecover() {
				// The hub denies it unless OnConnect has subscribed again or Authorize allows it.
				c := &channel{name: name, result: newResult(true)}
				recovering = append(recovering, c)
				requests = append(requests, r.requestLocked(c, frame.Position{Epoch: sub.Epoch, Offset: sub.Offset}))
			}
		}
	})
	r.handleAll(requests)
	for _, c := range recovering {
		if !r.await(c) {
			return
		}
	}

	// Send the reply with the withheld results. A channel that has missed something meanwhile then
	// subscribes again from its position. The action runs during Send, with the session's mutex held.
	requests = nil
	refreshes := connect.Token != "" && r.conn.Refreshes()
	r.conn.Send(r.ctx, action(func() *sock.Frame {
		result := r.greeting
		result.Expires = refreshes && !r.expires.IsZero()
		if result.Expires {
			result.Ttl = refreshAfter(time.Until(r.expires))
		}

		result.Subs = map[string]*protocol.SubscribeResult{}
		for name, c := range r.channels {
			if c.state != withheld {
				continue
			}
			result.Subs[name] = c.result
			c.result = nil
			c.state = live
			if c.missed {
				requests = append(requests, r.requestLocked(c, c.pos))
			}
		}

		replies := append([]*protocol.Reply{{Id: r.command.Id, Connect: result}}, r.early...)
		r.connected = true
		r.greeting = nil
		r.early = nil
		return r.encoding.frame(replies...)
	}).frame())
	r.handleAll(requests)
}

// handleAll passes frames to the hub as if the client had sent them.
func (r request) handleAll(frames []frame.Client) {
	for _, f := range frames {
		r.conn.Handle(r.ctx, f)
	}
}

// subscribe handles a subscribe command. The reply follows from the hub's response; see
// respondedLocked.
func (r request) subscribe() {
	sub := r.command.Subscribe
	unverifiableToken := sub.Token != "" && r.cfg.VerifyToken == nil
	if unverifiableToken || sub.Tf != nil || sub.Type != 0 {
		r.unsupported("a token, filter or type in a subscription")
		return
	}

	var from frame.Position
	if sub.Recover {
		from = frame.Position{Epoch: sub.Epoch, Offset: sub.Offset}
	}
	c := &channel{
		name:        sub.Channel,
		id:          r.command.Id,
		requestedAt: r.received,
		result:      newResult(sub.Recover),
		mustRecover: sub.Recover && sub.Flag&flagMustRecover != 0,
		data:        slices.Clone(sub.Data),
	}

	r.ctx = context.WithValue(r.ctx, dataKey{}, c.data)
	if r.cfg.VerifyToken != nil {
		r.ctx, c.token = withToken(r.ctx, sub.Token)
	}
	if c.mustRecover && from.Epoch == "" { // The app knows only the offset.
		end, code := r.conn.Position(r.ctx, c.name)
		if code != "" {
			r.reply(c.token.refusal(0, code, ""))
			return
		}
		from.Epoch = end.Epoch
	}

	var old *channel
	var f frame.Client
	r.locked(func() {
		old = r.channels[c.name]
		if old == nil || old.replaceable() {
			f = r.requestLocked(c, from)
		}
	})
	if f.Type == "" {
		r.reply(failure(0, errorAlreadySubscribed, "already subscribed"))
		return
	}

	r.conn.Handle(r.ctx, f)
	if r.cfg.VerifyToken != nil {
		r.conn.Expire(c.name, c.token.grant().Expires)
	}
	if c.mustRecover && !r.await(c) {
		return
	}

	var refused bool
	r.locked(func() { refused = r.channels[c.name] == nil })
	if refused && (old != nil || c.mustRecover) {
		// The hub still has the subscription that was replaced or has not recovered.
		r.conn.Handle(r.ctx, frame.Client{Type: frame.Unsubscribe, Names: []string{c.name}})
	}
}

// unsubscribe ends a subscription. It first lets a subscribe command get its reply, for which the
// SDK would otherwise wait in vain.
func (r request) unsubscribe() {
	name := r.command.Unsubscribe.Channel
	var c *channel
	r.locked(func() { c = r.channels[name] })
	if c != nil && !r.await(c) {
		return
	}

	r.conn.Handle(r.ctx, frame.Client{Type: frame.Unsubscribe, Names: []string{name}})
	r.locked(func() { delete(r.channels, name) })
	r.reply(&protocol.Reply{Unsubscribe: &protocol.UnsubscribeResult{}})
}
