package wscentrifuge

import (
	"context"
	"iter"
	"slices"
	"time"

	"github.com/centrifugal/protocol"

	"github.com/nines-go/nines/wsfanout/internal/cursor"
	"github.com/nines-go/nines/wsfanout/internal/frame"
	"github.com/nines-go/nines/wsfanout/internal/gateway"
	"github.com/nines-go/nines/wsfanout/internal/sock"
)

// Token returns the token of the connect command that begins the first message, and reports whether
// there is such a command. It keeps what later steps need of the command.
func (s *session) Token(first []byte) (string, bool) {
	for command := range s.encoding.commands(first) {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.connectID = command.GetId()
		c := command.GetConnect()
		s.hello = &protocol.ConnectRequest{Name: c.GetName(), Data: c.GetData(), Headers: c.GetHeaders()}
		return c.GetToken(), c != nil && command.Id != 0
	}
	return "", false
}

// Calls splits a message into its commands, each of which the hub queues as a call.
func (s *session) Calls(message []byte) iter.Seq[gateway.Call] {
	return func(yield func(gateway.Call) bool) {
		rest := len(message)
		now := time.Now()
		for command := range s.encoding.commands(message) {
			typ, run := route(command)
			call := gateway.Call{Type: typ}
			if command != nil {
				call.Size = command.SizeCF()
			}
			if run != nil {
				call.Run = func(ctx context.Context, conn gateway.Conn) { run(request{s, ctx, conn, command, now}) }
			}

			rest -= call.Size
			if !yield(call) {
				return
			}
		}

		if rest > len(message)/2 && rest > frame.CallOverhead { // Padding counts for the limits too.
			yield(gateway.Call{Size: rest})
		}
	}
}

// route returns the type of frame that a command resembles, and the function that handles it.
func route(c *protocol.Command) (typ string, run func(request)) {
	switch {
	case c == nil:
		return "", request.malformed
	case c.Send != nil:
		return "", func(r request) { r.conn.Close(disconnectNotAvailable, "send is not supported: use RPC") }
	case c.SizeCF() == 0: // a pong
		return "", nil
	case c.Id == 0:
		return "", request.malformed
	case c.Connect != nil:
		return "", request.connect
	case c.Subscribe != nil:
		return frame.Subscribe, request.subscribe
	case c.SubRefresh != nil:
		return frame.Subscribe, request.refreshToken
	case c.Unsubscribe != nil:
		return frame.Unsubscribe, request.unsubscribe
	case c.Publish != nil:
		return frame.Publish, request.publish
	case c.Rpc != nil:
		return frame.Request, func(r request) {
			r.forward(frame.Client{Type: frame.Request, Method: c.Rpc.Method, Data: []byte(c.Rpc.Data)})
		}
	case c.Refresh != nil:
		return frame.Refresh, func(r request) {
			r.ctx = r.Context(r.ctx)
			r.forward(frame.Client{Type: frame.Refresh, Token: c.Refresh.Token})
		}
	case c.History != nil:
		return frame.History, request.history
	case c.Presence != nil, c.PresenceStats != nil:
		return frame.History, request.presence
	}
	return "", func(r request) { r.unsupported("this command") }
}

// A request is a command that is being handled.
type request struct {
	*session
	ctx      context.Context
	conn     gateway.Conn
	command  *protocol.Command
	received time.Time
}

// malformed closes the connection for a command that violates the protocol.
func (r request) malformed() { r.conn.Close(disconnectBadRequest, "bad request") }

// reply sends a reply to the command, in order with the hub's frames.
func (r request) reply(reply *protocol.Reply) {
	reply.Id = r.command.Id
	f := r.encoding.frame(reply)
	r.conn.Send(r.ctx, action(func() *sock.Frame { return f }).frame())
}

// unsupported replies that a feature is not available.
func (r request) unsupported(what string) {
	r.reply(failure(0, errorNotAvailable, "the server does not support "+what))
}

// locked runs fn with the session's mutex held.
func (r request) locked(fn func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	fn()
}

// forward passes the command to the hub, whose done frame becomes the reply.
func (r request) forward(f frame.Client) {
	r.locked(func() {
		f.Ref = r.newRefLocked()
		if r.pending == nil {
			r.pending = map[uint64]*protocol.Command{}
		}
		r.pending[f.Ref] = r.command
	})
	r.conn.Handle(r.ctx, f)
}

func (r request) publish() {
	p := r.command.Publish
	if p.Type != 0 || p.Key != "" || p.Removed {
		r.unsupported("keyed publications")
		return
	}
	r.forward(frame.Client{Type: frame.Publish, Topic: p.Channel, Data: []byte(p.Data)})
}

// history replies with a page of a channel's messages and with its end. With a limit of 0, the
// reply has only the end.
func (r request) history() {
	h := r.command.History
	end, code := r.conn.Position(r.ctx, h.Channel)
	if code != "" {
		r.reply(refusal(0, code, ""))
		return
	}

	f := frame.Client{Topic: h.Channel, Limit: int(h.Limit)}
	if f.Limit < 0 || f.Limit > frame.MaxHistory {
		f.Limit = frame.MaxHistory
	}

	var since frame.Position
	if h.Since != nil && (h.Since.Offset != 0 || h.Since.Epoch != "") {
		since = frame.Position{Epoch: cursor.EpochAt(h.Since.Epoch, h.Since.Offset), Offset: h.Since.Offset}
		if since.Epoch == "" {
			since.Epoch = end.Epoch
		}
	}
	if h.Reverse {
		f.Before = &since
	} else {
		f.After = &since
	}

	var page []gateway.Message
	// Paging back from offset 0 means from an archived message, whose position the client lacks.
	fromArchived := h.Reverse && since.Epoch != "" && since.Offset == 0
	gap := !since.Valid() || fromArchived
	if f.Limit != 0 && !gap {
		page, gap, code = r.conn.History(r.ctx, f)
	}

	switch {
	case code != "":
		r.reply(refusal(0, code, ""))
	case gap && since.Epoch != "":
		r.reply(failure(0, errorUnrecoverable, "unrecoverable position"))
	default:
		result := &protocol.HistoryResult{Epoch: end.Epoch, Offset: end.Offset, Publications: []*protocol.Publication{}}
		for _, m := range page {
			result.Publications = append(result.Publications,
				&protocol.Publication{Offset: m.Offset, Data: r.encoding.payload(m.Data)})
		}

		if h.Reverse {
			slices.Reverse(result.Publications)
		}
		r.reply(&protocol.Reply{History: result})
	}
}
