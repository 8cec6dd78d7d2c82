package wscentrifuge

import (
	"context"
	"net/http"
	"slices"
	"strings"

	"github.com/centrifugal/protocol"

	"github.com/nines-go/nines/wsfanout"
	"github.com/nines-go/nines/wsfanout/internal/gateway"
)

// Config holds the optional features of an endpoint. Its callbacks may run concurrently.
type Config struct {
	// VerifyToken checks a subscription token, and replaces the hub's Authorize for a subscription
	// that has one. It is called again whenever Authorize would be, and its errors mean the same.
	// The endpoint checks the grant's user, channel and expiry, so an expired token is no error.
	// If VerifyToken is nil, such subscriptions get error 108.
	VerifyToken func(ctx context.Context, id wsfanout.Identity, token string) (Grant, error)
	// ConnInfo makes presence list connections instead of users, but only those of endpoints that set
	// it. It is called once for each connection, and returns what other subscribers see of it. That
	// may be nil. With more than 1 KiB, the connection is refused.
	ConnInfo func(id wsfanout.Identity) []byte
}

// Handler returns a WebSocket endpoint of the hub. It panics if hub is nil.
//
// The token of a client's connect command goes to the hub's AuthenticateFrame. If the hub has
// Authenticate instead, that gets the handshake request, with any token in the header
// "Authorization: Bearer".
func Handler(hub *wsfanout.Hub) http.Handler { return Config{}.Handler(hub) }

// Handler is like the function [Handler], with the features of c.
func (c Config) Handler(hub *wsfanout.Hub) http.Handler {
	if hub == nil {
		panic("wscentrifuge: Handler without a hub")
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		s := &session{cfg: &c, hub: hub, encoding: encodingOf(r), channels: map[string]*channel{}}
		hub.ServeHTTP(gateway.Writer[wsfanout.Identity]{ResponseWriter: w, Session: s}, r)
	})
}

// connectKey is the context key of the client's *protocol.ConnectRequest.
type connectKey struct{}

// ConnectData returns the data and the emulated headers of a client's connect command. The context
// must be that of the hub's Authenticate, AuthenticateFrame or Refresh; otherwise both are empty.
// The client chooses these headers and no proxy filters them, so they never enter the request.
func ConnectData(ctx context.Context) (data []byte, header http.Header) {
	connect, _ := ctx.Value(connectKey{}).(*protocol.ConnectRequest)
	header = http.Header{}
	for name, value := range connect.GetHeaders() {
		header.Add(name, value)
	}
	return slices.Clone(connect.GetData()), header
}

// Context adds the connect command to ctx, for ConnectData.
func (s *session) Context(ctx context.Context) context.Context {
	return context.WithValue(ctx, connectKey{}, s.hello)
}

// dataKey is the context key of a subscription's data.
type dataKey struct{}

// SubscribeData returns the data that a client has sent with its subscription to a channel. The
// context must be that of the hub's Authorize or of Config.VerifyToken; otherwise the result is
// empty. Later checks of the same subscription get the same data. The client chooses it freely.
func SubscribeData(ctx context.Context) []byte {
	data, _ := ctx.Value(dataKey{}).([]byte)
	return slices.Clone(data)
}

// TopicContext adds the data of the channel's subscription, unless ctx has that of a new one.
func (s *session) TopicContext(ctx context.Context, name string) context.Context {
	s.mu.Lock()
	defer s.mu.Unlock()
	if c := s.channels[name]; c != nil && ctx.Value(dataKey{}) == nil {
		return context.WithValue(ctx, dataKey{}, c.data)
	}
	return ctx
}

// encodingOf returns the encoding that a handshake selects by its subprotocols or its query.
func encodingOf(r *http.Request) encoding {
	offers := strings.FieldsFunc(strings.Join(r.Header.Values("Sec-WebSocket-Protocol"), ","),
		func(r rune) bool { return r == ',' || r == ' ' })
	q := r.URL.Query()
	if slices.Contains(offers, protobuf.subprotocol()) ||
		q.Get("format") == "protobuf" || q.Get("cf_protocol") == "protobuf" {
		return protobuf
	}
	return jsonLines
}
