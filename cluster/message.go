package cluster

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"sync"

	"github.com/nines-go/nines/cluster/internal/inbox"
	"github.com/nines-go/nines/cluster/internal/link"
)

// Kinds of message envelope: kind, length of topic, topic, for all but post an ID, body. A reply's body starts with a status.
const (
	kindPost    = 1
	kindSend    = 2 // wants kindTaken
	kindTaken   = 3
	kindRequest = 4 // wants kindReply
	kindReply   = 5
)

// Statuses of a reply.
const (
	statusOK        = 0
	statusError     = 1 // body is the text
	statusNoHandler = 2
	statusTooLarge  = 3
	statusClosed    = 4
)

// MaxTopic is the maximum length of a topic in bytes.
const MaxTopic = 255

// envelope is what precedes the body on a link.
func envelope(kind byte, topic string, id uint64) []byte {
	b := make([]byte, 0, 2+len(topic)+binary.MaxVarintLen64+1)
	b = append(b, kind, byte(len(topic)))
	b = append(b, topic...)
	if kind != kindPost {
		b = binary.AppendUvarint(b, id)
	}
	return b
}

type message struct {
	kind  byte
	topic string
	id    uint64
	body  []byte
}

var errEnvelope = errors.New("malformed message envelope")

func openEnvelope(b []byte) (m message, err error) {
	if len(b) < 2 || len(b) < 2+int(b[1]) {
		return m, errEnvelope
	}
	m.kind, m.topic, b = b[0], string(b[2:2+int(b[1])]), b[2+int(b[1]):]
	switch m.kind {
	case kindPost:
	case kindSend, kindTaken, kindRequest, kindReply:
		id, n := binary.Uvarint(b)
		if n <= 0 {
			return m, errEnvelope
		}
		m.id, b = id, b[n:]
		if m.kind == kindReply && len(b) == 0 {
			return m, errEnvelope
		}
	default:
		return m, errEnvelope
	}
	m.body = b
	return m, nil
}

// calls is the questions and sends that wait for an answer.
type calls struct {
	mu   sync.Mutex
	next uint64
	wait map[uint64]*call
}

type call struct {
	to      string
	session uint64      // of the link
	answer  chan answer // buffered: 1
}

type answer struct {
	payload []byte
	err     error
}

func newCalls() *calls { return &calls{wait: map[uint64]*call{}} }

func (c *calls) open(to string, session uint64) (uint64, *call) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.next++
	w := &call{to: to, session: session, answer: make(chan answer, 1)}
	c.wait[c.next] = w
	return c.next, w
}

func (c *calls) forget(id uint64) {
	c.mu.Lock()
	delete(c.wait, id)
	c.mu.Unlock()
}

func (c *calls) finish(from string, id uint64, a answer) {
	c.mu.Lock()
	w := c.wait[id]
	if w != nil && w.to == from {
		delete(c.wait, id)
	} else {
		w = nil
	}
	c.mu.Unlock()
	if w != nil {
		w.answer <- a
	}
}

// fail ends all calls to a process, or to everybody when to is empty.
func (c *calls) fail(to string, err error) { c.failBefore(to, math.MaxUint64, err) }

// failBefore is like fail, but ends only the calls of earlier sessions.
func (c *calls) failBefore(to string, session uint64, err error) {
	c.mu.Lock()
	var ended []*call
	for id, w := range c.wait {
		if to == "" || w.to == to && w.session < session {
			ended = append(ended, w)
			delete(c.wait, id)
		}
	}
	c.mu.Unlock()
	for _, w := range ended {
		w.answer <- answer{err: err}
	}
}

// Handler is the function that Handle registers. It is an alias, so that other packages can name
// the same type without importing this one.
type Handler = func(ctx context.Context, from string, payload []byte) ([]byte, error)

// Handle registers fn as the handler of a topic. Messages from one sender are handled in order, one
// at a time; other senders and topics are handled concurrently. The payload is valid until fn
// returns. The result of fn is the response to Request or Gather and is otherwise discarded. A slow
// handler makes its senders wait.
//
// Handle may be called at any time. Messages for a topic that has never had a handler are kept for
// 60 s, up to 4 MiB per topic and 16 MiB in total, and requests fail with ErrNoHandler after 1 s.
// Dropped messages are counted in Stats.Unhandled. If a topic has several handlers, the newest is
// used. After the last one is stopped, messages are dropped at once.
//
// Handle panics if fn is nil or the topic is empty or longer than MaxTopic.
func (n *Node) Handle(topic string, fn func(ctx context.Context, from string, payload []byte) ([]byte, error)) (stop func()) {
	checkHandle("Handle", topic, fn != nil)
	return n.inbox.Handle(topic, fn)
}

// checkHandle panics where a handler could never be called: a programmer's mistake, also where a product has put the topic together from a
// name and another topic.
func checkHandle(method, topic string, hasFunc bool) {
	if topic == "" || len(topic) > MaxTopic {
		panic("cluster: " + method + ": " + topicError(topic).Error())
	}
	if !hasFunc {
		panic("cluster: " + method + ": fn is nil")
	}
}

func topicError(topic string) error {
	return fmt.Errorf("topic %.40q has %d bytes; use 1 to %d (MaxTopic), names that are part of it included", topic, len(topic), MaxTopic)
}

// Send sends a message and returns nil once the member has received it. Its handler will then run
// unless the process ends first. After an error, the message may or may not have been delivered.
func (n *Node) Send(ctx context.Context, to, topic string, payload []byte) error {
	if err := n.ready(ctx, to, topic, payload); err != nil {
		return wrap("send", to, topic, err)
	}
	if to == n.ID() {
		return wrap("send", to, topic, n.local(ctx, topic, payload, nil))
	}
	_, err := n.roundTrip(ctx, to, laneLive, kindSend, topic, payload)
	return wrap("send", to, topic, err)
}

// Post queues a message for a member, which may be this node. Messages arrive in order and once
// each, also across reconnections, unless the member leaves or HandleLoss reports a loss.
//
// Post blocks while the 64 MiB queue is full, until ctx ends. It also waits briefly for a
// responsive peer that is more than 2 MiB behind, or more on a link with high latency.
func (n *Node) Post(ctx context.Context, to, topic string, payload []byte) error {
	if n.postQuick(to, topic, payload, true) {
		return nil
	}
	if err := n.ready(ctx, to, topic, payload); err != nil {
		return wrap("post", to, topic, err)
	}
	if to == n.ID() {
		return wrap("post", to, topic, n.local(ctx, topic, payload, nil))
	}
	return wrap("post", to, topic, n.carry(ctx, to, laneLive, envelope(kindPost, topic, 0), payload))
}

// postQuick is Post where nothing stands in the way.
func (n *Node) postQuick(to, topic string, payload []byte, wait bool) bool {
	m := n.quick.Load()
	if m == nil || topic == "" || len(topic) > MaxTopic || len(payload) > n.cfg.MaxMessage {
		return false
	}
	return m.PostTopic(to, wait, laneLive, kindPost, topic, payload)
}

// TryPost is like Post, but returns ErrBackpressure instead of blocking.
func (n *Node) TryPost(to, topic string, payload []byte) error {
	if n.postQuick(to, topic, payload, false) {
		return nil
	}
	if err := n.check(to, topic, payload); err != nil {
		return wrap("post", to, topic, err)
	}
	if to == n.ID() {
		return wrap("post", to, topic, n.tryLocal(topic, payload))
	}
	return wrap("post", to, topic, n.tryCarry(to, laneLive, envelope(kindPost, topic, 0), payload))
}

// PostBulk is like Post, but uses a separate lane so that large transfers do not delay other
// messages. It is not ordered with Post.
func (n *Node) PostBulk(ctx context.Context, to, topic string, payload []byte) error {
	if err := n.ready(ctx, to, topic, payload); err != nil {
		return wrap("post", to, topic, err)
	}
	if to == n.ID() {
		return wrap("post", to, topic, n.local(ctx, topic, payload, nil))
	}
	return wrap("post", to, topic, n.carry(ctx, to, laneBulk, envelope(kindPost, topic, 0), payload))
}

// Request sends a message and returns the response of the member's handler. A handler's error is
// returned as a *RemoteError. If the member dies or leaves, or the link loses messages, Request
// returns ErrNoMember and the handler may or may not have run. Use a deadline, because Request
// waits for a failed member to return.
func (n *Node) Request(ctx context.Context, to, topic string, payload []byte) ([]byte, error) {
	if err := n.ready(ctx, to, topic, payload); err != nil {
		return nil, wrap("request", to, topic, err)
	}
	if to == n.ID() {
		got := make(chan answer, 1)
		err := n.local(ctx, topic, payload, func(b []byte, err error) { got <- answer{b, remoteError(to, topic, err)} })
		if err != nil {
			return nil, wrap("request", to, topic, err)
		}
		select {
		case a := <-got:
			return a.payload, wrap("request", to, topic, a.err)
		case <-ctx.Done():
			return nil, wrap("request", to, topic, context.Cause(ctx))
		case <-n.life.Done():
			return nil, wrap("request", to, topic, ErrClosed)
		}
	}
	b, err := n.roundTrip(ctx, to, laneLive, kindRequest, topic, payload)
	return b, wrap("request", to, topic, err)
}

// Broadcast calls Send for every member of Alive, including this node. It returns a *PeersError
// that lists the members that did not confirm the message before they ended or ctx did.
func (n *Node) Broadcast(ctx context.Context, topic string, payload []byte) error {
	ids, err := n.everyone(ctx)
	if err != nil {
		return fmt.Errorf("cluster: broadcast %q: %w", topic, err)
	}
	var mu sync.Mutex
	failed := map[string]error{}
	n.each(ids, func(id string) {
		if err := n.Send(ctx, id, topic, payload); err != nil {
			mu.Lock()
			failed[id] = err
			mu.Unlock()
		}
	})
	if len(failed) > 0 {
		return &PeersError{Failed: failed}
	}
	return nil
}

// TryBroadcast calls TryPost for every member of Alive, including this node, and ignores errors.
func (n *Node) TryBroadcast(topic string, payload []byte) {
	for _, id := range n.Alive() {
		_ = n.TryPost(id, topic, payload)
	}
}

// Reply is one member's response to Gather.
type Reply struct {
	Payload []byte
	Err     error
}

// Gather calls Request concurrently for every member of Alive, including this node, and returns one
// Reply per member. It first waits for the view to settle, and returns an empty map if ctx ends
// before that.
func (n *Node) Gather(ctx context.Context, topic string, payload []byte) map[string]Reply {
	ids, err := n.everyone(ctx)
	if err != nil {
		return map[string]Reply{}
	}
	var mu sync.Mutex
	replies := make(map[string]Reply, len(ids))
	n.each(ids, func(id string) {
		b, err := n.Request(ctx, id, topic, payload)
		mu.Lock()
		replies[id] = Reply{Payload: b, Err: err}
		mu.Unlock()
	})
	return replies
}

func (n *Node) each(ids []string, fn func(id string)) {
	var wg sync.WaitGroup
	for _, id := range ids {
		wg.Go(func() { fn(id) })
	}
	wg.Wait()
}

// everyone is Alive, once there is one.
func (n *Node) everyone(ctx context.Context) ([]string, error) {
	select {
	case <-n.settled:
	case <-n.life.Stopping():
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
	if n.life.Closed() && n.Alive() == nil {
		return nil, ErrClosed
	}
	return n.Alive(), nil
}

// check refuses what can never be sent.
func (n *Node) check(to, topic string, payload []byte) error {
	switch {
	case topic == "" || len(topic) > MaxTopic:
		return topicError(topic)
	case len(payload) > n.cfg.MaxMessage:
		return ErrTooLarge
	}
	select {
	case <-n.running:
	default:
		if n.life.Closed() {
			return ErrClosed
		}
		return ErrNoMember
	}
	select {
	case <-n.ended:
		return ErrClosed
	default:
	}
	if to == n.ID() {
		return nil
	}
	switch n.Fate(to) {
	case FateDead, FateLeft:
		return ErrNoMember
	}
	return nil
}

// ready is check, after Run has begun.
func (n *Node) ready(ctx context.Context, to, topic string, payload []byte) error {
	if len(payload) > n.cfg.MaxMessage {
		return ErrTooLarge
	}
	select {
	case <-n.running:
	default:
		select {
		case <-n.running:
		case <-n.ended:
			return ErrClosed
		case <-n.life.Done():
			return ErrClosed
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return n.check(to, topic, payload)
}

// roundTrip sends a message and waits for its acknowledgement or response.
func (n *Node) roundTrip(ctx context.Context, to string, lane link.Lane, kind byte, topic string, payload []byte) ([]byte, error) {
	if n.cfg.Single {
		return nil, ErrNoMember
	}
	id, c := n.calls.open(to, n.mesh.Session(to))
	defer n.calls.forget(id)
	if err := n.carry(ctx, to, lane, envelope(kind, topic, id), payload); err != nil {
		return nil, err
	}
	switch n.Fate(to) { // it may have ended before the call was open
	case FateDead, FateLeft:
		n.calls.finish(to, id, answer{err: ErrNoMember})
	}
	select {
	case a := <-c.answer:
		return a.payload, a.err
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	case <-n.ended:
		return nil, ErrClosed
	}
}

// local delivers to this node itself: in order, not on the caller's goroutine.
func (n *Node) local(ctx context.Context, topic string, payload []byte, reply func([]byte, error)) error {
	if err := n.loopback.Acquire(ctx, inbox.Cost(topic, payload)); err != nil {
		return err
	}
	n.loop(topic, payload, reply)
	return nil
}

func (n *Node) tryLocal(topic string, payload []byte) error {
	if !n.loopback.TryAcquire(inbox.Cost(topic, payload)) {
		return ErrBackpressure
	}
	n.loop(topic, payload, nil)
	return nil
}

func (n *Node) loop(topic string, payload []byte, reply func([]byte, error)) {
	n.inbox.Deliver(topic, inbox.Message{From: n.ID(), Payload: payload, Reply: reply, Credit: n.loopback})
}

func replied(from string, m message) answer {
	body := append([]byte(nil), m.body[1:]...)
	switch m.body[0] {
	case statusOK:
		return answer{payload: body}
	case statusNoHandler:
		return answer{err: ErrNoHandler}
	case statusTooLarge:
		return answer{err: fmt.Errorf("the reply: %w", ErrTooLarge)}
	case statusClosed:
		return answer{err: ErrNoMember}
	}
	return answer{err: &RemoteError{From: from, Text: string(body)}}
}

// remoteError makes a local handler's error look like a remote one's.
func remoteError(from, topic string, err error) error {
	if err == nil || errors.Is(err, ErrNoHandler) || errors.Is(err, ErrClosed) {
		return err
	}
	return &RemoteError{From: from, Topic: topic, Text: err.Error()}
}

func wrap(verb, to, topic string, err error) error {
	if err == nil {
		return nil
	}
	var re *RemoteError
	if errors.As(err, &re) {
		re.Topic = topic
		return re
	}
	return fmt.Errorf("cluster: %s %q to %s: %w", verb, topic, to, err)
}
