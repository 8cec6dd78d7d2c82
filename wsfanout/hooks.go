package wsfanout

import (
	"context"
	"errors"
	"log/slog"
	"runtime/debug"
)

// UnsubscribeReason says why a subscription ended.
type UnsubscribeReason string

// The reasons for Config.OnUnsubscribe.
const (
	ByClient     UnsubscribeReason = "client"
	ByServer     UnsubscribeReason = "server"     // Conn.Unsubscribe or Hub.UnsubscribeUser
	ByAuthorize  UnsubscribeReason = "authorize"  // Authorize was called again and refused
	ByDisconnect UnsubscribeReason = "disconnect" // the connection ended
)

// CloseStatus says why a connection ended. The [protocol] lists the codes. Code is 1006 if the
// connection broke or the client left without a close frame, which an event stream always does. If
// the client closed the connection, both fields are its own.
//
// [protocol]: https://github.com/nines-go/nines/blob/main/docs/protocol.md
type CloseStatus struct {
	Code   int
	Reason string
}

// hookQueue holds the pending hooks of a connection. One goroutine runs them in order.
type hookQueue struct {
	pending []hook
	done    chan struct{}
}

type hook struct {
	name string
	call func(context.Context)
}

func (c *Conn) notifySubscribe(topic string) {
	if fn := c.hub.cfg.OnSubscribe; fn != nil {
		c.notify("OnSubscribe", func(ctx context.Context) { fn(ctx, c, topic) })
	}
}

func (c *Conn) notifyUnsubscribe(topic string, why UnsubscribeReason) {
	if fn := c.hub.cfg.OnUnsubscribe; fn != nil {
		c.notify("OnUnsubscribe", func(ctx context.Context) { fn(ctx, c, topic, why) })
	}
}

func (c *Conn) notifyDisconnect() {
	if fn := c.hub.cfg.OnDisconnect; fn != nil {
		code, reason := c.sock.CloseStatus()
		c.notify("OnDisconnect", func(ctx context.Context) { fn(ctx, c, CloseStatus{code, reason}) })
	}
}

// notify queues a hook without blocking, so it may be called with all of delivery locked.
func (c *Conn) notify(name string, call func(context.Context)) {
	if c.kind == inProcess {
		return
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	if c.hooks == nil {
		c.hooks = &hookQueue{done: make(chan struct{})}
		c.hub.admission.handlers.Go(c.runHooks) // the connection's own handler keeps the count above zero
	}
	c.hooks.pending = append(c.hooks.pending, hook{name, call})
}

// runHooks is the goroutine that runs the queued hooks. It returns when none is left.
func (c *Conn) runHooks() {
	for {
		c.mu.Lock()
		q := c.hooks
		batch := q.pending
		q.pending = nil
		if len(batch) == 0 {
			c.hooks = nil
			c.mu.Unlock()
			close(q.done)
			return
		}
		c.mu.Unlock()

		for _, h := range batch {
			c.runHook(h)
		}
	}
}

func (c *Conn) runHook(h hook) {
	ctx, cancel := context.WithTimeout(c.values, c.hub.cfg.timeouts.callback)
	defer cancel()
	defer context.AfterFunc(c.hub.delivery.runCtx, cancel)()
	_ = callRecovering(c.hub.log, h.name, func() error { h.call(ctx); return nil })
}

// waitForHooks returns when the queued hooks have run. The call for each frame ends with it, so a
// client cannot queue hooks faster than they run.
func (c *Conn) waitForHooks(ctx context.Context) {
	c.mu.Lock()
	q := c.hooks
	c.mu.Unlock()
	if q != nil {
		select {
		case <-q.done:
		case <-ctx.Done():
		}
	}
}

var errPanic = errors.New("panic")

// callRecovering calls fn, which runs the named callback of the application. It logs a panic and
// returns errPanic for it.
func callRecovering(log *slog.Logger, callback string, fn func() error) (err error) {
	defer func() {
		if p := recover(); p != nil {
			log.Error("panic in a callback", "callback", callback, "panic", p, "stack", string(debug.Stack()))
			err = errPanic
		}
	}()
	return fn()
}
