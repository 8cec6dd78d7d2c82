package wsfanout

import (
	"context"
	"errors"
	"log/slog"
	"runtime/debug"
	"time"

	"github.com/nines-go/nines/wsfanout/internal/frame"
	"github.com/nines-go/nines/wsfanout/internal/sock"
)

// fillWait is how many gaps may wait for OnGap. Further gaps are reported unfilled.
const fillWait = 4096

// maxSkip bounds the filled IDs that a subscription keeps across a gap. IDs that the log has lost
// would otherwise accumulate.
const maxSkip = 4096

const fillTimeout = 30 * time.Second

// fillLocked starts OnGap and reports the gap afterwards. It returns false if OnGap cannot run.
func (d *delivery) fillLocked(s *sub, gap frame.Server) bool {
	if d.cfg.OnGap == nil || d.filling >= fillWait {
		return false
	}
	id, after, who, topic := s.id, s.last, s.conn.who, s.room.topic
	ok := d.up.spawn(func(ctx context.Context) {
		ctx, cancel := s.conn.sock.Bind(ctx)
		defer cancel()
		messages, err := d.fill(ctx, who, topic, after)
		if err != nil && ctx.Err() == nil {
			d.log.Warn("gap not filled", "topic", topic, "user", who.User, "error", err)
		}
		d.do(func() {
			d.filling--
			if d.attached[id] != s {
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
			d.catchUpLocked(s)
		})
	})
	if ok {
		d.filling++
		s.mode = filling
		if s.skip == nil || len(s.skip) > maxSkip {
			s.skip = map[string]bool{}
		}
	}
	return ok
}

func (d *delivery) fill(ctx context.Context, who Identity, topic, after string) (messages []Message, err error) {
	ctx, cancel := context.WithTimeout(ctx, fillTimeout)
	defer cancel()
	select {
	case d.fills <- struct{}{}:
		defer func() { <-d.fills }()
	case <-ctx.Done():
	}
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	err = guarded(d.log, "OnGap", func() error { messages, err = d.cfg.OnGap(ctx, who, topic, after); return err })
	return messages, err
}

var errPanic = errors.New("panic")

// guarded calls a callback of the application, and logs a panic and returns it as an error.
func guarded(log *slog.Logger, callback string, fn func() error) (err error) {
	defer func() {
		if p := recover(); p != nil {
			log.Error("panic in a callback", "callback", callback, "panic", p, "stack", string(debug.Stack()))
			err = errPanic
		}
	}()
	return fn()
}
