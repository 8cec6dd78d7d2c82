package election

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/nines-go/nines/election/internal/stream"
)

// tunnelLinger is how long a client has to read the rest of an upgraded connection.
const tunnelLinger = 5 * time.Second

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
	c := &leaderConn{Conn: conn, local: conn.LocalAddr(), remote: conn.RemoteAddr()}
	if _, forwarded := conn.(*stream.Conn); forwarded {
		c.local, _ = w.request.Context().Value(http.LocalAddrContextKey).(net.Addr)
		c.remote = parseAddr(w.request.RemoteAddr)
	}
	c.stop = context.AfterFunc(w.span.ctx, func() {
		interrupted.Add(1)
		_ = conn.Close()
	})
	if half, ok := conn.(closeWriter); ok && (w.from.conn == nil || w.from.extended) {
		return halfClosingConn{c, half}, buf, nil
	}
	return c, buf, nil
}

// A leaderConn is a hijacked connection. It has the addresses of the client's own connection.
type leaderConn struct {
	net.Conn
	local, remote net.Addr
	stop          func() bool
}

func (c *leaderConn) LocalAddr() net.Addr  { return c.local }
func (c *leaderConn) RemoteAddr() net.Addr { return c.remote }

func (c *leaderConn) Close() error {
	c.stop()
	return c.Conn.Close()
}

type closeWriter interface{ CloseWrite() error }

type halfClosingConn struct {
	*leaderConn
	closeWriter
}

// tunnel copies an upgraded connection until both directions have ended or either side closes it.
func (x *exchange) tunnel(res *http.Response) error {
	header := x.w.Header().Clone()
	copyHeader(header, res.Header)
	client, buf, err := http.NewResponseController(x.w).Hijack()
	if err != nil {
		return err
	}
	open := x.conn.Context()
	var wg sync.WaitGroup
	defer wg.Wait()
	defer x.conn.Close()
	defer client.Close()
	defer context.AfterFunc(open, func() { _ = client.SetWriteDeadline(time.Now().Add(tunnelLinger)) })()
	_, _ = buf.WriteString("HTTP/1.1 " + res.Status + "\r\n")
	_ = header.Write(buf)
	_, _ = buf.WriteString("\r\n")
	if buf.Flush() != nil {
		return nil // The client has left.
	}
	sending, sent := context.WithCancel(open)
	defer sent()
	wg.Go(func() {
		defer sent()
		_, err := io.Copy(x.conn, struct{ io.Reader }{buf})
		// If the leader closed first, its last data may still be on the way to the client. A leader
		// that has not marked the stream would ignore CloseWrite.
		if open.Err() == nil && (err != nil || !x.conn.Marked()) {
			_ = x.conn.Close()
		} else {
			_ = x.conn.CloseWrite()
		}
	})
	err = x.relay(client, x.in)
	if half, ok := client.(closeWriter); ok && errors.Join(err, open.Err()) == nil && half.CloseWrite() == nil {
		<-sending.Done()
	}
	return nil
}
