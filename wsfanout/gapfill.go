package wsfanout

import (
	"context"
	"errors"
	"runtime/debug"
	"time"

	"github.com/nines-go/nines/wsfanout/internal/frame"
	"github.com/nines-go/nines/wsfanout/internal/sock"
)

// fillWait is how many gaps may wait for their OnGap; above it they are told as they are.
const fillWait = 4096

// maxSkip is how many IDs of earlier fills a subscription takes along over a gap. Those that the log has lost never come, and would pile up.
const maxSkip = 4096

const fillTimeout = 30 * time.Second

// fillLocked has the application fill a gap before it is told. It reports false when that cannot be.
func (h *Hub) fillLocked(s *sub, gap frame.Server) bool {
	if h.cfg.OnGap == nil || h.filling >= fillWait {
		return false
	}
	id, after, who, topic := s.id, s.last, s.conn.who, s.room.topic
	ok := h.spawn(func(ctx context.Context) {
		ctx, cancel := s.conn.sock.Bind(ctx)
		defer cancel()
		messages, err := h.fill(ctx, who, topic, after)
		if err != nil && ctx.Err() == nil {
			h.log.Warn("gap not filled", "topic", topic, "user", who.User, "error", err)
		}
		h.do(func() {
			h.filling--
			if h.attached[id] != s {
				return
			}
			gap.Filled = err == nil
			s.fills = append(s.fills[:0], sock.Text(frame.Marshal(gap)))
			for _, m := range messages {
				s.fills = append(s.fills, sock.Text(frame.AppendMessage(nil, frame.Fill, topic, "", 0, m.ID, m.Data)))
				if m.ID != "" {
					s.skip[m.ID] = true
					s.last = m.ID
				}
			}
			h.catchUpLocked(s)
		})
	})
	if ok {
		h.filling++
		s.mode = filling
		if s.skip == nil || len(s.skip) > maxSkip {
			s.skip = map[string]bool{}
		}
	}
	return ok
}

func (h *Hub) fill(ctx context.Context, who Identity, topic, after string) (messages []Message, err error) {
	ctx, cancel := context.WithTimeout(ctx, fillTimeout)
	defer cancel()
	select {
	case h.fills <- struct{}{}:
		defer func() { <-h.fills }()
	case <-ctx.Done():
	}
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	err = h.guarded("OnGap", func() error { messages, err = h.cfg.OnGap(ctx, who, topic, after); return err })
	return messages, err
}

var errPanic = errors.New("panic")

// guarded runs a callback of the application on a goroutine of the hub's own: a panic there is logged and becomes an error, as on that of a socket.
func (h *Hub) guarded(callback string, fn func() error) (err error) {
	defer func() {
		if p := recover(); p != nil {
			h.log.Error("panic in a callback", "callback", callback, "panic", p, "stack", string(debug.Stack()))
			err = errPanic
		}
	}()
	return fn()
}
