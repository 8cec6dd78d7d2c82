package wscentrifuge

import (
	"net/http"
	"slices"
	"strings"

	"github.com/nines-go/nines/wsfanout"
	"github.com/nines-go/nines/wsfanout/internal/gateway"
)

// Handler returns a WebSocket endpoint of the hub. It panics if hub is nil.
//
// The token of a client's connect command goes to the hub's AuthenticateFrame. If the hub has
// Authenticate instead, that gets the handshake request, with any token in the header
// "Authorization: Bearer".
func Handler(hub *wsfanout.Hub) http.Handler {
	if hub == nil {
		panic("wscentrifuge: Handler without a hub")
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		hub.ServeHTTP(gateway.Writer{ResponseWriter: w, Session: newSession(encodingOf(r))}, r)
	})
}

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
