package wsfanout

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"sync"
	"time"

	"github.com/nines-go/nines/internal/health"
	"github.com/nines-go/nines/internal/inflight"
	"github.com/nines-go/nines/wsfanout/internal/cursor"
	"github.com/nines-go/nines/wsfanout/internal/follow"
	"github.com/nines-go/nines/wsfanout/internal/frame"
	"github.com/nines-go/nines/wsfanout/internal/sock"
)

// Cursor returns the cursor of a subscriber that has received everything up to and including p.
// Clients and [Hub.Subscribe] continue from it. It is empty if p is no position of a topic.
func (p Position) Cursor() string {
	epoch, err := cursor.ParseTerm(cursor.EpochAt(p.Epoch, p.Offset))
	if err != nil || epoch.IsZero() {
		return ""
	}
	return cursor.Cursor{Pos: cursor.Position{Epoch: epoch, Offset: p.Offset}}.String()
}

// SubscribeOptions are the options of Hub.Subscribe.
type SubscribeOptions struct {
	// Cursor is where to resume, from Subscription.Cursor or Position.Cursor. By default the
	// subscription starts at the topic's current end. For other text, Subscribe returns an error
	// that matches fs.ErrInvalid.
	Cursor string
	// Identity is the user whom the subscription serves. It is passed to FillGap. If it has a User,
	// the subscription ends with that user's access; see [Subscription].
	Identity Identity
	// AsConn says that the subscription serves a client, which can reconnect to
	// another node. It then counts for MaxConns, MaxPerUser and Stats.Conns, and it is ended and
	// refused while the hub drains or its node is not serving. MaxPerUser exempts visitors.
	//
	// A Device implies AsConn. So does a User in a hub without Authenticate and AuthenticateFrame,
	// but that refuses such subscriptions for their number only if MaxConns or MaxPerUser is set.
	AsConn bool
	// Device names a client of that user that cannot keep a cursor itself, for example by its token.
	// The hub then keeps the cursor in Config.Cursors, and a subscription without a Cursor resumes
	// after the last call of [Subscription.Ack] for the same user, device and topic, on any node.
	// Several clients, such as the tabs of a browser, may share a Device. They can get messages
	// again, and one that stays away for a minute while the others receive misses those messages.
	// If FillGap fails with an error other than ErrUnfilled, the subscription ends instead of
	// reporting the gap, so that the next one tries again.
	Device string
}

// An Event is a message or a gap of a [Subscription].
type Event struct {
	Message        // for a gap, only Topic and the Position after which it continues are set
	Ephemeral bool // the message has no position
	// Gap is the reason why messages were lost, or "" for a message.
	Gap string
	// Filled marks a gap whose messages all follow, and each of those. They have no position.
	Filled bool
}

// A Subscription receives a topic inside this process, with the guarantees of a client: every
// message once and in order, or else a gap.
//
// It holds a position in the retained messages and at most a few hundred KiB of its own, so a slow
// reader delays no one. If the position expires, the next event is a gap, whatever the topic's
// SlowPolicy. Ephemeral messages are dropped while it is behind. It causes no calls of Authorize,
// OnConnect or the hooks.
//
// A Subscription whose Identity has a User counts for presence and ExceptUsers, and is subject to
// Reauthorize. It ends with [Hub.Revoke], [Hub.UnsubscribeUser] and Identity.Expires. Otherwise a
// Subscription lasts until the hub has stopped and counts for no limit, unless it has
// SubscribeOptions.AsConn.
type Subscription struct {
	conn    *Conn
	topic   string
	limited bool // if it counts as a connection, MaxConns and MaxPerUser can refuse it
	// interrupt belongs to the HTTP request that subscribed, and is nil without one.
	interrupt context.Context
	device    *deviceCursor // nil without SubscribeOptions.Device
	released  chan struct{} // closed when its connection is unregistered; nil unless it was admitted

	reading sync.Mutex // held during Next
	frames  []*sock.Frame

	mu    sync.Mutex
	state *follow.Topic
}

// Subscribe subscribes this process to a topic, without calling Authorize. When it returns, the
// subscription is in place and receives what is published next, on any node. The context only
// bounds the wait for that. The options may be nil. The caller must call [Subscription.Close].
//
// A subscription for a user is refused with expired credentials. With SubscribeOptions.AsConn, it is
// also refused above a limit and while the hub is not serving. The client should try again, unless
// the error matches ErrForbidden.
func (h *Hub) Subscribe(ctx context.Context, topic string, opts *SubscribeOptions) (*Subscription, error) {
	s, err := h.subscribe(ctx, topic, cmp.Or(opts, &SubscribeOptions{}))
	if err != nil && !errors.Is(err, ErrClosed) {
		err = fmt.Errorf("wsfanout: subscribe: %w", err)
	}
	return s, err
}

func (h *Hub) subscribe(ctx context.Context, topic string, o *SubscribeOptions) (*Subscription, error) {
	began := h.now()
	if err := h.cfg.checkTopic(topic); err != nil {
		return nil, err
	}
	from, err := cursor.Parse(o.Cursor)
	switch {
	case err != nil:
		return nil, health.Describe("the cursor is not from Subscription.Cursor or Position.Cursor: "+err.Error(), fs.ErrInvalid)
	case o.Device != "" && (o.Identity.User == "" || h.cfg.Cursors == nil):
		return nil, errors.New("SubscribeOptions.Device needs Identity.User and Config.Cursors: set both")
	}

	if err := h.proto.waitUntilReady(ctx); err != nil {
		return nil, err
	}
	local, err := h.pool.NewLocal(false)
	if err != nil {
		return nil, ErrClosed
	}

	c := &Conn{
		hub:          h,
		id:           h.newConnID(),
		identity:     o.Identity,
		sock:         local,
		kind:         inProcess,
		authStart:    began,
		serverTopics: map[string]struct{}{topic: {}},
		pendingAuth:  &pendingAuth{since: began},
	}

	// In a hub without connections of its own, a user's subscription takes their place.
	asConn := o.AsConn || o.Device != ""
	servesNoHTTP := !h.cfg.authenticates()
	c.staysOnNode = !asConn && !servesNoHTTP
	c.initDelivery()
	c.out.HasDevice = o.Device != ""
	s := &Subscription{conn: c, limited: asConn || h.cfg.setsConnLimits, topic: topic, interrupt: inflight.Interrupt(ctx)}

	if o.Device != "" {
		s.device = newDeviceCursor(c, o.Device, topic)
	}
	if err := s.start(ctx, from, asConn); err != nil {
		s.Close()
		return nil, err
	}
	return s, nil
}

// start admits the subscription, and waits until it is in place and its device's cursor is stored.
func (s *Subscription) start(ctx context.Context, from cursor.Cursor, asConn bool) (err error) {
	if asConn || s.conn.identity.User != "" {
		if err := s.admit(); err != nil {
			return err
		}
	}

	if s.device != nil {
		record, err := s.device.load(ctx)
		if err != nil {
			return err
		} else if from.IsZero() {
			from = record.resumeFrom(time.Now())
		}
	}

	s.state = follow.From(from.Clone())
	s.request()
	s.frames, err = s.conn.sock.Take(ctx)
	if s.conn.sock.Closing() {
		return s.endError()
	} else if err != nil {
		return err
	}

	// The response gives Cursor its start. A gap is left for Next to report.
	if f, _, err := frame.Decode(s.frames[0].Payload()); err == nil && f.Kind != frame.Lost {
		if _, _, err = s.step(); err != nil {
			return err
		}
	}

	if s.device != nil {
		return s.device.claim(ctx, s.Cursor())
	}
	return nil
}

// admit registers the subscription as a connection. That is undone as soon as the socket closes, so
// the hub's shutdown does not depend on the application calling Close.
func (s *Subscription) admit() (err error) {
	c := s.conn
	leave := func() {}
	if !c.staysOnNode {
		if leave, err = s.enter(); err != nil {
			return err
		}
	}

	if c.identity.expired() {
		err = s.refuse(refusedExpired)
	} else if _, ok := c.register(); !ok {
		err = s.endError()
	}
	if err != nil {
		leave()
		return err
	}

	s.released = make(chan struct{})
	open, unbind := c.sock.Bind(context.Background())
	context.AfterFunc(open, func() {
		unbind()
		c.unregister()
		c.sock.Abort()
		c.sock.Finish()
		s.device.flush()
		leave()
		close(s.released)
	})
	return nil
}

// enter counts the subscription as a connection, and returns the function that undoes that.
func (s *Subscription) enter() (leave func(), err error) {
	h := s.conn.hub
	select {
	case <-h.admission.started: // Run closes it right after the engine has started.
	case <-h.life.Done():
	}

	if !h.admission.enter() {
		h.count.refused.Add(1)
		if h.admission.suspended.Load() {
			return nil, &endedError{closeTryLater, reasonNotServing}
		}
		return nil, ErrClosed
	}

	ch := &connHandler{hub: h, identity: s.conn.identity}
	open := h.admission.open.Add(1)
	switch {
	case !s.limited:
	case open > int64(h.cfg.MaxConns):
		err = s.refuse(refusedMaxConns)
	case !ch.acquireUserSlot():
		err = s.refuse(refusedMaxPerUser)
	}
	if err != nil {
		ch.end()
		return nil, err
	}
	return ch.end, nil
}

// refuse counts a refusal and returns its error.
func (s *Subscription) refuse(why refusal) error {
	s.conn.hub.count.refused.Add(1)
	return fmt.Errorf("%s: %s", why.cause, why.remedy)
}

// request subscribes from the current cursor.
func (s *Subscription) request() {
	const ref = 1
	h := s.conn.hub
	opts := h.cfg.optionsOf(s.topic)

	s.mu.Lock()
	s.state.Request(ref)
	from := s.state.Cursor().Clone()
	s.mu.Unlock()

	h.delivery.WithLock(func() {
		c := s.conn
		if c.pendingAuth != nil && c.pendingAuth.removed[s.topic] {
			c.sock.Close(closeRevoked, "unsubscribed by the server")
		}
		_ = h.delivery.AttachLocked(&c.out, s.topic, opts.forDelivery(), from, ref) // one topic always fits
		c.pendingAuth = nil
	})
}

// An endedError says why the hub has ended a subscription.
type endedError struct {
	code   int // the close code that a socket would get
	reason string
}

func (e *endedError) Error() string { return "wsfanout: subscription ended: " + e.reason }

func (e *endedError) Is(target error) bool {
	return target == ErrClosed || (target == ErrForbidden && e.code == closeRevoked)
}

// endError returns the error of a subscription whose socket is closing.
func (s *Subscription) endError() error {
	code, reason := s.conn.sock.CloseStatus()
	if reason == "" || code == closeRestart { // Close was called, or the hub is stopping.
		return ErrClosed
	}
	return &endedError{code, reason}
}

// Next waits for the next event. If ctx ends first, it returns the cause, and the subscription
// stays usable. The caller owns the event's data. Concurrent calls run one at a time.
//
// Once the subscription has ended, the error matches ErrClosed. If the user's access was withdrawn,
// it also matches ErrForbidden. Otherwise the client should reconnect.
//
// Next also returns ErrClosed when nines.Run stops its HTTP server, if ctx or the context of
// Subscribe belongs to a request that is still in flight.
func (s *Subscription) Next(ctx context.Context) (Event, error) {
	s.reading.Lock()
	defer s.reading.Unlock()
	for !s.conn.sock.Closing() {
		if len(s.frames) == 0 {
			var err error
			if s.frames, err = s.take(ctx); err != nil && !s.conn.sock.Closing() {
				return Event{}, err
			}
		} else if e, ok, err := s.step(); ok || err != nil {
			return e, err
		}
	}
	return Event{}, s.endError()
}

// take waits for frames. It returns ErrClosed instead if waiting would hold up the shutdown of an
// HTTP server.
func (s *Subscription) take(ctx context.Context) ([]*sock.Frame, error) {
	interrupt := cmp.Or(inflight.Interrupt(ctx), s.interrupt)
	if interrupt == nil {
		return s.conn.sock.Take(ctx)
	} else if interrupt.Err() != nil {
		return nil, ErrClosed
	}

	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(interrupt, func() { cancel(ErrClosed) })()
	return s.conn.sock.Take(ctx)
}

// step applies the first waiting frame and reports whether it is an event.
func (s *Subscription) step() (e Event, ok bool, err error) {
	f, data, err := frame.Decode(s.frames[0].Payload())
	s.frames[0] = nil
	s.frames = s.frames[1:]
	if err != nil || f.Type == frame.Presence {
		return e, false, err
	}

	s.mu.Lock()
	verdict, err := s.state.Take(&f)
	s.mu.Unlock()
	if verdict == follow.Hole {
		s.request()
	}
	if verdict != follow.Deliver || (f.Type == frame.Subscribed && f.Kind != frame.Lost) {
		return e, false, err
	}

	e.Topic = s.topic
	e.Position = Position{Epoch: f.Epoch, Offset: f.Offset}
	if f.Type == frame.Subscribed || f.Type == frame.Gap {
		e.Gap = cmp.Or(f.Reason, "unknown")
		e.Filled = f.Filled
	} else {
		e.ID = f.ID
		e.Data = data
		e.Ephemeral = f.Type == frame.Ephemeral
		e.Filled = f.Type == frame.Fill
	}
	return e, true, nil
}

// Cursor returns the position after the events that Next has returned. A later subscription, on any
// node, resumes from it.
func (s *Subscription) Cursor() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.state.Cursor().String()
}

// Ack records that the client has received the events that Next has returned, so that the next
// subscription of its SubscribeOptions.Device begins after them. Without a Device it does nothing.
//
// Ack does not wait. The cursor is stored in the background, at most ten times a second, and a
// failure is logged and retried. If the node crashes first, the client gets those events again.
func (s *Subscription) Ack() {
	if s.device != nil {
		s.device.ack(s.Cursor())
	}
}

// Close ends the subscription and any call of Next. It waits for up to two seconds until the last
// Ack is stored. It may be called more than once.
func (s *Subscription) Close() {
	c := s.conn
	c.sock.Abort()
	if s.released != nil {
		<-s.released
		s.device.flush() // Ack may have been called after the hub ended the subscription.
		return
	}
	c.sock.Finish()
	c.unregister()
}
