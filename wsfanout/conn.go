package wsfanout

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/nines-go/nines/wsfanout/internal/cursor"
	"github.com/nines-go/nines/wsfanout/internal/frame"
	"github.com/nines-go/nines/wsfanout/internal/sock"
)

// Codes of closed sockets beside those of the WebSocket standard. A client comes back after all but closeUnauthorized, closeReplaced and
// closeRevoked.
const (
	closeUnsupported  = 1003
	closePolicy       = 1008
	closeInternal     = 1011
	closeRestart      = 1012
	closeTryLater     = 1013
	closeUnauthorized = 4001
	closeRevoked      = 4003
	closeReplaced     = 4009
)

// Conn is one socket.
type Conn struct {
	hub    *Hub
	id     string
	who    Identity
	sock   *sock.Socket
	key    string        // who.User and the client's own ID; "" when it gave none
	number uint64        // the client's count of its connections
	since  time.Duration // when it began to authenticate

	frames, volume bucket // of its reader

	// guarded by delivery.exec
	subs     map[string]*sub
	gone     bool
	closed   bool // as behind
	waking   bool // the socket tells when it has room
	held     bool // nothing is shown before the user has been authorized again
	released bool // just now: what it missed is not its own fault

	mu      sync.Mutex
	allowed map[string]struct{} // topics that the server has subscribed
}

// ID names the socket, for PublishOptions.ExceptConns. The client knows it from the hello frame.
func (c *Conn) ID() string { return c.id }

// Identity is what Authenticate returned.
func (c *Conn) Identity() Identity { return c.who }

// Subscribe subscribes the socket to topics, without asking Authorize. It may be called at any time; topics that it is subscribed to already go
// on as they are. A client that comes back resumes them. On a closed socket it does nothing.
func (c *Conn) Subscribe(ctx context.Context, topics ...string) error {
	if c.hub.closed() {
		return ErrClosed
	}
	for _, t := range topics {
		if err := checkTopic(t); err != nil {
			return fmt.Errorf("wsfanout: subscribe: %w", err)
		}
	}
	c.mu.Lock()
	for _, t := range topics {
		c.allowed[t] = struct{}{}
	}
	c.mu.Unlock()
	opts := make([]TopicOptions, len(topics))
	for i, t := range topics {
		opts[i] = c.hub.cfg.optionsOf(t)
	}
	var err error
	c.hub.delivery.with(func() {
		for i, t := range topics {
			if _, ok := c.subs[t]; !ok && err == nil {
				err = c.hub.delivery.attachLocked(c, t, opts[i], cursor.Cursor{}, 0)
			}
		}
	})
	if err != nil {
		return fmt.Errorf("wsfanout: subscribe: %w: at most %d", err, c.hub.cfg.MaxTopics)
	}
	return nil
}

// logFailure logs the error of a callback, unless it is a denial or the socket has closed.
func (c *Conn) logFailure(msg string, err error) {
	if !errors.Is(err, ErrForbidden) && !(errors.Is(err, context.Canceled) && c.sock.Closing()) {
		c.hub.log.Warn(msg, "error", err)
	}
}

// join registers the socket. It refuses one whose client has a newer one.
func (h *Hub) join(c *Conn) (refusal, bool) {
	var old *Conn
	stale, revoked := false, false
	h.delivery.with(func() {
		if !h.accept.Load() {
			stale = true
			return
		}
		h.mu.Lock()
		revoked = h.revoked.hits(c.who, c.since)
		h.mu.Unlock()
		if revoked {
			return
		}
		if c.key != "" {
			if v, ok := h.takeover.Load(c.key); ok {
				if old = v.(*Conn); old.number >= c.number {
					stale, old = true, nil
					return
				}
			}
			h.takeover.Store(c.key, c)
		}
		h.delivery.conns[c] = struct{}{}
		if h.delivery.users[c.who.User] == nil {
			h.delivery.users[c.who.User] = map[*Conn]struct{}{}
		}
		h.delivery.users[c.who.User][c] = struct{}{}
	})
	switch {
	case revoked: // between being authenticated and now
		c.sock.Close(closeRevoked, "revoked")
		return refusedForbidden, false
	case stale && h.accept.Load():
		c.sock.Close(closeReplaced, refusedReplaced.cause)
		return refusedReplaced, false
	case stale:
		c.sock.Close(closeRestart, "restart: reconnect elsewhere")
		return refusedNotServing, false
	}
	if old != nil {
		old.sock.Close(closeReplaced, "replaced by a newer connection of this client")
	}
	if c.key != "" && c.number > 1 {
		h.tell(&control{Takeover: &takeover{Key: c.key, Number: c.number}})
	}
	return refusal{}, true
}

func (h *Hub) leave(c *Conn) {
	h.delivery.with(func() {
		c.gone = true
		delete(h.delivery.conns, c)
		if delete(h.delivery.users[c.who.User], c); len(h.delivery.users[c.who.User]) == 0 {
			delete(h.delivery.users, c.who.User)
		}
		if c.key != "" {
			h.takeover.CompareAndDelete(c.key, c)
		}
		for _, s := range c.subs {
			h.delivery.detachLocked(s)
		}
	})
}

func (h *Hub) greetSocket(c *Conn) {
	c.sock.Send(sock.Text(frame.Marshal(frame.Server{
		Type: frame.Hello, Conn: c.id, Node: h.cfg.Node, Version: h.cfg.Version, Config: h.cfg.ConfigVersion,
	})))
}

// take carries out one frame of the client.
func (c *Conn) take(ctx context.Context, b []byte, text bool) {
	h, now := c.hub, time.Now()
	var f frame.Client
	switch {
	case !text:
		c.sock.Close(closeUnsupported, "binary frames mean nothing here")
		return
	case !c.frames.take(1, now):
		c.sock.Close(closePolicy, "too many messages")
		return
	case !c.volume.take(len(b), now):
		c.sock.Close(closePolicy, "too many bytes")
		return
	case !isObject(b) || json.Unmarshal(b, &f) != nil:
		c.sock.Close(closePolicy, "a frame is not a JSON object of this protocol")
		return
	}
	switch f.Type {
	case frame.Subscribe:
		h.onSubscribe(ctx, c, &f)
	case frame.Unsubscribe:
		h.delivery.with(func() {
			for _, t := range f.Names {
				if s := c.subs[t]; s != nil {
					h.delivery.detachLocked(s)
				}
			}
		})
	case frame.Publish:
		h.onPublish(ctx, c, &f)
	default: // of a newer version
		c.sock.Send(sock.Text(frame.Marshal(frame.Server{Type: frame.Error, Ref: f.Ref, Code: frame.UnknownType, Error: "unknown type of frame"})))
	}
	c.waitForRoom(ctx)
}

// waitForRoom reads on only when what was answered has gone out: who asks without reading gets no further than its own kernel's buffers.
func (c *Conn) waitForRoom(ctx context.Context) {
	if !c.sock.Full() {
		return
	}
	room := make(chan struct{})
	c.sock.WhenDrained(func() { close(room) })
	select {
	case <-room:
	case <-ctx.Done():
	}
}

// isObject reports whether b can be a JSON object; null would pass for one.
func isObject(b []byte) bool {
	b = bytes.TrimLeft(b, " \t\r\n")
	return len(b) > 0 && b[0] == '{'
}

func (h *Hub) onSubscribe(ctx context.Context, c *Conn, f *frame.Client) {
	topics := make([]string, 0, len(f.Topics))
	for t := range f.Topics {
		topics = append(topics, t)
	}
	slices.Sort(topics)
	type wanted struct {
		topic string
		opts  TopicOptions
		at    cursor.Cursor
	}
	deny := func(topic, code, why string) {
		c.sock.Send(sock.Text(frame.Marshal(frame.Server{Type: frame.Denied, Topic: topic, Ref: f.Ref, Code: code, Error: why})))
	}
	var good []wanted
	for _, t := range topics {
		if err := checkTopic(t); err != nil {
			deny(t, frame.BadTopic, "malformed topic")
		} else if at, err := cursor.Parse(f.Topics[t]); err != nil {
			deny(t, frame.BadCursor, "malformed cursor")
		} else if err := h.authorize(ctx, c, t); err != nil {
			code, text := public(err)
			deny(t, code, text)
		} else {
			good = append(good, wanted{t, h.cfg.optionsOf(t), at})
		}
	}
	h.delivery.with(func() {
		for _, w := range good {
			if err := h.delivery.attachLocked(c, w.topic, w.opts, w.at, f.Ref); err != nil {
				deny(w.topic, frame.TooManyTopics, fmt.Sprintf("too many topics: at most %d", h.cfg.MaxTopics))
			}
		}
	})
}

func (h *Hub) authorize(ctx context.Context, c *Conn, topic string) error {
	c.mu.Lock()
	_, ok := c.allowed[topic]
	c.mu.Unlock()
	switch {
	case c.sock.Closing():
		return context.Canceled
	case ok:
		return nil
	case h.cfg.Authorize == nil:
		return ErrForbidden
	}
	err := h.cfg.Authorize(ctx, c.who, topic)
	if err != nil {
		c.logFailure("subscription not authorized", err)
	}
	return err
}

func (h *Hub) onPublish(ctx context.Context, c *Conn, f *frame.Client) {
	done := frame.Server{Type: frame.Done, Topic: f.Topic, Ref: f.Ref}
	data, err := frame.Data(f.Data, f.Text, f.Base64)
	switch {
	case c.sock.Closing():
		return
	case h.cfg.OnMessage == nil:
		done.Code, done.Error = public(ErrForbidden)
	case checkTopic(f.Topic) != nil:
		done.Code, done.Error = frame.BadTopic, "malformed topic"
	case err != nil || len(f.Data) == 0:
		done.Code, done.Error = frame.BadData, "malformed data"
	default:
		if err := h.cfg.OnMessage(ctx, c, f.Topic, data); err != nil {
			c.logFailure("message of a client failed", err)
			done.Code, done.Error = public(err)
		}
	}
	if f.Ref != 0 {
		c.sock.Send(sock.Text(frame.Marshal(done)))
	}
}

// public is what a client may know of an error.
func public(err error) (code, text string) {
	if errors.Is(err, ErrForbidden) {
		return frame.Forbidden, err.Error()
	}
	return frame.Failed, "failed"
}
