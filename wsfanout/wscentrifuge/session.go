package wscentrifuge

import (
	"sync"
	"time"

	"github.com/centrifugal/protocol"

	"github.com/nines-go/nines/wsfanout"
	"github.com/nines-go/nines/wsfanout/internal/frame"
	"github.com/nines-go/nines/wsfanout/internal/gateway"
	"github.com/nines-go/nines/wsfanout/internal/sock"
)

// maxEarlyBytes bounds the data of Conn.Send that waits for the reply to connect.
const maxEarlyBytes = 8 << 20

// A session translates for one socket. The socket calls Translate with its own lock held, so the
// session must not hold mu while it calls the hub.
type session struct {
	cfg      *Config
	hub      *wsfanout.Hub
	encoding encoding

	// These fields are set during authentication.
	hello *protocol.ConnectRequest // only its name, data and headers
	user  string
	info  []byte

	mu         sync.Mutex
	client     string       // the connection's ID
	conn       gateway.Conn // set by the connect command
	connectID  uint32
	greeting   *protocol.ConnectResult // the reply to connect, from the hub's hello until it is sent
	expires    time.Time               // of the first credentials; zero for never
	connected  bool
	early      []*protocol.Reply // pushes that follow the reply to connect
	earlyBytes int
	channels   map[string]*channel
	lastRef    uint64
	pending    map[uint64]*protocol.Command // commands that await a done frame, by ref
}

func (s *session) Subprotocols() []string { return []string{s.encoding.subprotocol()} }

// newRefLocked returns a ref for a frame to the hub.
func (s *session) newRefLocked() uint64 {
	s.lastRef++
	return s.lastRef
}

// An action is the memo of a frame that the session sends to itself. Translate calls it with mu
// held, so a change of state and its reply keep their place among the hub's frames.
type action func() *sock.Frame

func (a action) frame() *sock.Frame {
	f := sock.Text(nil)
	f.Memo(func(*sock.Frame) any { return a })
	return f
}

// Translate returns the frame that the client gets for a frame of the hub or an action, or nil.
func (s *session) Translate(f *sock.Frame) *sock.Frame {
	memo := f.Memo(decodeEvent)
	s.mu.Lock()
	defer s.mu.Unlock()
	ev, ok := memo.(*event)
	if !ok {
		return memo.(action)()
	}

	switch ev.Type {
	case frame.Hello:
		// The hub may ping a fifth of its interval late.
		ping := uint32((ev.Ping*6/5 + 999) / 1000)
		s.client = ev.Conn
		s.greeting = &protocol.ConnectResult{Client: ev.Conn, Version: ev.Version, Ping: ping, Pong: true}
		if ev.Expires > 0 {
			s.expires = time.Now().Add(time.Duration(ev.Expires) * time.Millisecond)
		}
	case frame.Ping:
		if s.connected {
			return s.encoding.frame(&protocol.Reply{})
		}
	case frame.Direct:
		message := push(&protocol.Push{Message: &protocol.Message{Data: s.encoding.payload(ev.data)}})
		if s.connected {
			return s.encoding.frame(message)
		}

		s.earlyBytes += f.Len()
		if s.earlyBytes > maxEarlyBytes {
			return sock.Closing(disconnectSlow, "too much data before the connection was established")
		}
		s.early = append(s.early, message)
	case frame.Done:
		return s.doneLocked(ev)
	default:
		return s.topicEventLocked(ev)
	}
	return nil
}

// doneLocked replies to a publish, RPC or refresh command.
func (s *session) doneLocked(ev *event) *sock.Frame {
	command := s.pending[ev.Ref]
	if command == nil {
		return nil
	}
	delete(s.pending, ev.Ref)

	reply := &protocol.Reply{Id: command.Id}
	switch {
	case command.Refresh != nil && ev.Code == frame.Forbidden:
		return sock.Closing(disconnectInvalidToken, "invalid token")
	case ev.Code != "":
		reply = refusal(command.Id, ev.Code, ev.Error)
	case command.Refresh != nil:
		reply.Refresh = &protocol.RefreshResult{Client: s.client, Expires: ev.Expires > 0}
		if ev.Expires > 0 {
			reply.Refresh.Ttl = refreshAfter(time.Duration(ev.Expires) * time.Millisecond)
		}
	case command.Rpc != nil:
		reply.Rpc = &protocol.RPCResult{Data: s.encoding.payload(ev.data)}
	default:
		reply.Publish = &protocol.PublishResult{}
	}
	return s.encoding.frame(reply)
}

// refreshAfter returns the seconds after which an SDK should start to refresh credentials. The hub
// gives no time after their expiry, so that must be somewhat earlier.
func refreshAfter(left time.Duration) uint32 {
	const longest = 24 * 24 * time.Hour // for which a timer in JavaScript works
	left = min(left, longest)
	return uint32(max(1, (left-min(left/4, 30*time.Second))/time.Second))
}

// TranslateClose returns the close frame for a close code of the hub, and a frame to send before
// it, or nil.
func (s *session) TranslateClose(code int, reason string) (last, closing *sock.Frame) {
	s.mu.Lock()
	defer s.mu.Unlock()
	code = disconnectCode(code)
	if code == disconnectExpired && !s.connected {
		// Only this error makes an SDK fetch a new token.
		last = s.encoding.frame(failure(s.connectID, errorTokenExpired, "token expired"))
	}
	return last, sock.Closing(code, reason)
}
