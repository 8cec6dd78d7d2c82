package wsfanout

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"github.com/nines-go/nines/wsfanout/internal/home"
	"github.com/nines-go/nines/wsfanout/internal/wire"
)

// A Position is the place of a message in its topic.
type Position struct {
	Epoch  string // identifies the writer that assigned Offset; treat it as opaque
	Offset uint64 // 0 for an ephemeral message
	Copies int    // the number of nodes that had the message when it was acknowledged
}

// A Message is one message of a topic.
type Message struct {
	ID       string
	Topic    string
	Position Position
	Data     []byte
}

// PublishOptions configures one publish. The zero value is a durable message for all subscribers.
type PublishOptions struct {
	// Ephemeral messages have no position and no second copy. They are dropped wherever they cannot
	// be delivered at once.
	Ephemeral bool
	// ID makes retries safe: within 5 minutes the same ID appears once in its topic, as long as
	// Config.MaxMemory has room for the IDs (see Stats.EvictedIDs). It reaches clients, and OnGap as
	// after. Give each event its own ID, such as a row's key and version: with the key alone, a second
	// update within 5 minutes is dropped. The default is a random ID, which is remembered only until
	// the publish is acknowledged.
	ID string
	// ConflateKey marks messages of which only the newest matters. In a topic with Conflate, a
	// subscriber that is behind gets only the newest message of each key.
	ConflateKey string
	// ExceptUsers and ExceptConns (Conn.ID) list subscribers that do not get the message.
	ExceptUsers, ExceptConns []string
}

// A publishing is one call that waits for its acknowledgement. Its shard guards it until it ends.
type publishing struct {
	waiter *waiter
	weight int // in the shard's window; 0 for Publish, whose caller waits anyway
	shard  *shard
	handle home.Handle
	result PublishResult
}

// A waiter waits for some calls.
type waiter struct {
	left atomic.Int64
	done chan struct{} // receives a value if it has a buffer, and is closed otherwise
}

func (w *waiter) finish() {
	switch {
	case w.left.Add(-1) > 0:
	case cap(w.done) > 0:
		w.done <- struct{}{}
	default:
		close(w.done)
	}
}

// wait reports whether the calls have ended before ctx.
func (w *waiter) wait(ctx context.Context) bool {
	if ctx.Done() == nil {
		<-w.done
		return true
	}
	select {
	case <-w.done:
		return true
	default:
	}
	select {
	case <-w.done:
		return true
	case <-ctx.Done():
		return false
	}
}

// A syncCall is the reusable state of one Publish.
type syncCall struct {
	calls  [1]publishing
	waiter waiter
}

// Publish delivers data to the topic's subscribers on all nodes. It returns when the message is on
// two nodes, or on one if no other is available; see Position.Copies. data may be changed
// afterwards. If ctx ends first, the error wraps ErrUncertain and the context's error.
//
// If the process dies between a database commit and Publish, subscribers get neither the message
// nor a gap. Package outbox publishes inside the transaction instead.
func (h *Hub) Publish(ctx context.Context, topic string, data []byte, opts *PublishOptions) (Position, error) {
	m, err := h.prepare(topic, data, opts)
	if err != nil {
		return Position{}, err
	}
	c, _ := h.calls.Get().(*syncCall)
	if c == nil {
		c = &syncCall{waiter: waiter{done: make(chan struct{}, 1)}}
	}
	defer h.calls.Put(c)
	c.calls[0] = publishing{waiter: &c.waiter}
	c.waiter.left.Store(1)
	if err := h.submit(ctx, m, &c.calls[0]); err != nil {
		return Position{}, err
	}
	if !c.waiter.wait(ctx) {
		h.abandon(c.calls[:], context.Cause(ctx))
		<-c.waiter.done
	}
	return c.calls[0].result.Position, c.calls[0].result.Err
}

// prepare validates a message and copies it into the form that the protocol takes.
func (h *Hub) prepare(topic string, data []byte, opts *PublishOptions) (home.Publish, error) {
	if opts == nil {
		opts = &PublishOptions{}
	}
	if h.closed() {
		return home.Publish{}, ErrClosed
	}
	raw, err := h.encode(topic, data, opts)
	if err != nil {
		return home.Publish{}, err
	}
	m := home.Publish{Topic: topic, ID: opts.ID, Data: slices.Clip(raw), Ephemeral: opts.Ephemeral}
	if m.ID == "" {
		m.ID, m.Generated = wire.Borrow(appendID(raw[len(raw):])), true
	}
	if !m.Ephemeral {
		o := h.cfg.optionsOf(topic)
		m.Keep.Millis = uint32(min(o.MaxAge.Milliseconds(), math.MaxUint32))
		m.Keep.Bytes = uint32(min(o.MaxBytes, home.MaxRingBytes))
	}
	return m, nil
}

const generatedIDLen = 26

// appendID appends 130 random bits in base32.
func appendID(b []byte) []byte {
	const alphabet = "ABCDEFGHIJKLMNOPQRSTUVWXYZ234567"
	b = slices.Grow(b, generatedIDLen)
	var bits uint64
	for i := range generatedIDLen {
		if i%12 == 0 {
			bits = rand.Uint64()
		}
		b, bits = append(b, alphabet[bits&31]), bits>>5
	}
	return b
}

// awaitReady waits until the hub has a protocol node.
func (h *Hub) awaitReady(ctx context.Context) error {
	if h.closed() {
		return ErrClosed
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	select {
	case <-h.ready:
		return nil
	default:
	}
	select {
	case <-h.ready:
		return nil
	case <-h.life.Done():
		return ErrClosed
	case <-ctx.Done():
		return fmt.Errorf("wsfanout: hub is not running: %w", context.Cause(ctx))
	}
}

// submit hands a message to the protocol. If it returns nil, the call will end.
func (h *Hub) submit(ctx context.Context, m home.Publish, c *publishing) error {
	if err := h.awaitReady(ctx); err != nil {
		return err
	}
	h.delivery.holdBack(ctx, m.Topic)
	s := h.shardOf(m.Topic)
	for {
		if ctx.Err() != nil { // the publishing socket may have been revoked during the wait
			if c.weight > 0 {
				return context.Cause(ctx)
			}
			return fmt.Errorf("%w: %w", ErrUncertain, context.Cause(ctx))
		}
		room, err := h.trySubmit(s, m, c)
		if room == nil {
			return err
		}
		select {
		case <-room:
		case <-ctx.Done():
		}
	}
}

// trySubmit is submit without waiting. If the shard's window is full, it returns a channel that is
// closed when there is room.
func (h *Hub) trySubmit(s *shard, m home.Publish, c *publishing) (room <-chan struct{}, err error) {
	now := h.now()
	start := func(publish func(time.Duration, home.Publish) (home.Handle, error)) {
		switch {
		case h.ended:
			err = ErrClosed
		case c.weight > 0 && s.window >= shardWindow:
			if s.room == nil {
				s.room = make(chan struct{})
			}
			room = s.room
		default:
			if c.handle, err = publish(now, m); err != nil {
				err = fmt.Errorf("wsfanout: publish: %w", err)
				return
			}
			c.shard, s.waiting[c.handle] = s, c
			s.window += c.weight
			h.count.published.Add(1)
		}
	}
	if s.mesh == nil {
		h.input(func() { start(h.node.Publish) })
		return room, err
	}
	h.lockShard(s, now)
	start(s.mesh.Publish)
	h.unlockShard(s)
	return room, err
}

// endLocked ends a call.
func (s *shard) endLocked(c *publishing, result PublishResult) {
	delete(s.waiting, c.handle)
	if s.window -= c.weight; s.room != nil && s.window <= shardWindow*3/4 {
		close(s.room)
		s.room = nil
	}
	c.result, c.shard = result, nil
	c.waiter.finish()
}

// abandon ends the calls that are still waiting. Their messages may or may not appear.
func (h *Hub) abandon(calls []publishing, cause error) {
	result := PublishResult{Err: fmt.Errorf("%w: %w", ErrUncertain, cause)}
	h.input(func() {
		for i := range calls {
			if c := &calls[i]; c.shard != nil {
				h.node.Cancel(c.handle)
				c.shard.endLocked(c, result)
			}
		}
	})
}

// failPublishes ends all calls when the hub stops.
func (h *Hub) failPublishes() {
	result := PublishResult{Err: fmt.Errorf("%w: %w", ErrUncertain, ErrClosed)}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.ended = true
	for i := range h.mu {
		s := &h.mu[i]
		for _, c := range s.waiting {
			s.endLocked(c, result)
		}
	}
}

// ValidateMessage returns the error with which Publish would refuse these arguments, or nil.
func (h *Hub) ValidateMessage(topic string, data []byte, opts *PublishOptions) error {
	if opts == nil {
		opts = &PublishOptions{}
	}
	_, err := h.encode(topic, data, opts)
	return err
}

// encode validates a message and returns the data of its record.
func (h *Hub) encode(topic string, data []byte, o *PublishOptions) ([]byte, error) {
	if err := checkTopic(topic); err != nil {
		return nil, fmt.Errorf("wsfanout: publish: %w", err)
	}
	if len(data) > h.cfg.MaxMessage {
		return nil, fmt.Errorf("%w: %d bytes, at most %d", ErrTooLarge, len(data), h.cfg.MaxMessage)
	}
	if len(o.ID) > maxIDLen || !utf8.ValidString(o.ID) || o.ID != "" && o.ID[0] == 0 {
		return nil, fmt.Errorf("wsfanout: publish: ID %q is not UTF-8 of at most %d bytes, or begins with NUL",
			o.ID, maxIDLen)
	}
	e := envelope{exceptUsers: o.ExceptUsers, exceptConns: o.ExceptConns, conflate: o.ConflateKey, data: data}
	raw := e.encode(generatedIDLen)
	if b := h.cfg.Broker; len(raw) > h.cfg.MaxMessage+64<<10 || b != nil && len(raw) > b.MaxData()-brokerHeader+1 {
		return nil, fmt.Errorf("%w: %d bytes of ExceptUsers and ExceptConns", ErrTooLarge, len(raw)-len(data))
	}
	return raw, nil
}

// ackLocked ends the call that an acknowledgement is for. The caller holds s.mu.
func (h *Hub) ackLocked(s *shard, a *home.Ack) {
	c := s.waiting[a.Handle]
	switch {
	case c == nil:
	case a.Err == nil:
		h.count.acked.Add(1)
		s.endLocked(c, PublishResult{Position: Position{Epoch: s.epochText(a.At.Epoch), Offset: a.At.Offset, Copies: a.Copies}})
	case errors.Is(a.Err, home.ErrNoReplica):
		s.endLocked(c, PublishResult{Err: ErrNoReplica})
	default:
		s.endLocked(c, PublishResult{Err: ErrUncertain})
	}
}

func checkTopic(topic string) error {
	if topic == "" || len(topic) > maxTopicLen || !utf8.ValidString(topic) {
		return fmt.Errorf("topic %q is not UTF-8 of 1 to %d bytes", topic, maxTopicLen)
	}
	return nil
}
