package linkhttp

import (
	"net/http"
	"time"

	"github.com/nines-go/nines/internal/inflight"
)

// Abort breaks a response that has begun, so that its client does not take it for complete. If the
// request belongs to a server, Abort then panics with http.ErrAbortHandler. The panic alone is not
// enough, because the server completes the response if middleware recovers, as gin's does.
func Abort(w http.ResponseWriter, r *http.Request) {
	inServer := r.Context().Value(http.ServerContextKey) != nil
	if inServer {
		defer panic(http.ErrAbortHandler) // It also replaces that of a wrapper whose Hijack panics.
	}

	control := http.NewResponseController(w)
	underRun := inflight.Abort(r.Context())
	expired := control.SetWriteDeadline(time.Unix(1, 0)) == nil
	if underRun || expired || !inServer || r.ProtoMajor != 1 {
		return
	}

	// A wrapper without Unwrap hides the deadline, but often has Hijack for WebSockets.
	if conn, _, err := control.Hijack(); err == nil {
		_ = conn.Close()
	}
}
