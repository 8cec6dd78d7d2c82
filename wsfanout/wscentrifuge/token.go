package wscentrifuge

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/centrifugal/protocol"

	"github.com/nines-go/nines/wsfanout"
	"github.com/nines-go/nines/wsfanout/internal/gateway"
	"github.com/nines-go/nines/wsfanout/wscentrifuge/internal/clientid"
)

// A Grant is the content of a subscription token.
type Grant struct {
	User    string    // must equal the connection's Identity.User
	Channel string    // must equal the subscription's channel
	Expires time.Time // when the subscription ends unless the client refreshes it; zero for never
	Info    []byte    // shown beside Config.ConnInfo in this channel; at most 1 KiB
	// UseBy is the time from which the token can no longer start or refresh a subscription. It does
	// not end one. Zero means that only Expires applies.
	UseBy time.Time
}

func (g Grant) expired() bool { return passed(g.Expires) }

// passed reports whether a time has come. The zero time never does.
func passed(t time.Time) bool { return !t.IsZero() && !time.Now().Before(t) }

// A token is a subscription token. Its methods accept nil, which stands for none.
type token struct {
	text     string
	verified atomic.Pointer[Grant]
}

// tokenKey is the context key of a command's *token.
type tokenKey struct{}

// withToken returns a context in which a command's token takes the place of the channel's.
func withToken(ctx context.Context, text string) (_ context.Context, t *token) {
	if text != "" {
		t = &token{text: text}
	}
	return context.WithValue(ctx, tokenKey{}, t), t
}

// grant returns the result of the token's latest verification, or zero.
func (t *token) grant() Grant {
	if t == nil || t.verified.Load() == nil {
		return Grant{}
	}
	return *t.verified.Load()
}

// ttl returns the fields Expires and Ttl of a reply.
func (t *token) ttl() (expires bool, seconds uint32) {
	if at := t.grant().Expires; !at.IsZero() {
		return true, refreshAfter(time.Until(at))
	}
	return false, 0
}

// refusal returns the error reply for a code of package frame. If the token has expired, the reply
// makes the SDK fetch a new one.
func (t *token) refusal(id uint32, code, message string) *protocol.Reply {
	if code == gateway.Expired || t.grant().expired() {
		return &protocol.Reply{Id: id, Error: &protocol.Error{Code: errorTokenExpired, Message: "token expired", Temporary: true}}
	}
	return refusal(id, code, message)
}

// tokenOf returns the token of a channel, or nil.
func (s *session) tokenOf(name string) *token {
	s.mu.Lock()
	defer s.mu.Unlock()
	if c := s.channels[name]; c != nil {
		return c.token
	}
	return nil
}

// Authorizer returns the check that replaces the hub's Authorize for a subscription with a token,
// or nil if it has none.
func (s *session) Authorizer(ctx context.Context, name string) func(context.Context, wsfanout.Identity, string) error {
	t, ok := ctx.Value(tokenKey{}).(*token)
	if !ok {
		t = s.tokenOf(name)
	}
	if t == nil {
		return nil
	}

	s.mu.Lock()
	client := s.client
	s.mu.Unlock()

	return func(ctx context.Context, id wsfanout.Identity, name string) error {
		g, err := s.cfg.VerifyToken(context.WithValue(ctx, clientid.Key{}, client), id, t.text)
		if err != nil {
			return err
		} else if g.User != id.User || g.Channel != name {
			return fmt.Errorf("%w: the token is for another user or channel", wsfanout.ErrForbidden)
		}

		// UseBy no longer matters for a token that was valid when the client presented it.
		earlier := t.verified.Load()
		if passed(g.UseBy) && (earlier == nil || earlier.expired()) {
			g.Expires = g.UseBy
		}
		t.verified.Store(&g)

		if g.expired() {
			return fmt.Errorf("%w: the token has expired", wsfanout.ErrForbidden)
		}
		return checkInfo("Grant.Info", g.Info)
	}
}

// refreshToken replaces a subscription's token. After a refusal, the old one lasts until it expires.
func (r request) refreshToken() {
	name := r.command.SubRefresh.Channel
	ctx, t := withToken(r.ctx, r.command.SubRefresh.Token)
	if r.cfg.VerifyToken == nil || r.command.SubRefresh.Type != 0 {
		r.unsupported("this command")
		return
	}
	if t == nil {
		r.reply(failure(0, errorBadRequest, "the token is missing"))
		return
	}
	if code := r.conn.Authorize(ctx, name); code != "" {
		r.reply(t.refusal(0, code, ""))
		return
	}

	r.locked(func() {
		if c := r.channels[name]; c != nil { // If it has just expired, an error would end the SDK's retry.
			c.token = t
		}
	})
	r.conn.Expire(name, t.grant().Expires)
	r.updateInfo(name, t.grant().Info)

	expires, ttl := t.ttl()
	r.reply(&protocol.Reply{SubRefresh: &protocol.SubRefreshResult{Expires: expires, Ttl: ttl}})
}
