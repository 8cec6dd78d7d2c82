package election

import (
	"bufio"
	"context"
	"net"
	"net/http"
)

// Hijack returns a connection that closes when the leadership ends, even if the handler has
// returned by then.
func (w *leaderResponse) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	w.markStream()
	conn, buf, err := http.NewResponseController(w.ResponseWriter).Hijack()
	if err != nil {
		return nil, nil, err
	}

	w.release()
	interrupted := &w.proxy.interrupted
	stop := context.AfterFunc(w.period.ctx, func() {
		interrupted.Add(1)
		_ = conn.Close()
	})
	return w.from.Hijacked(conn, w.request, func() { stop() }), buf, nil
}
