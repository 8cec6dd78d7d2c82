package election

import (
	"bufio"
	"context"
	"io"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/nines-go/nines/election/internal/stream"
	"github.com/nines-go/nines/internal/backoff"
)

// cutoffDelay is how long a handler may still write after its context has ended with the
// leadership, so that it can report the outcome.
const cutoffDelay = 500 * time.Millisecond

// streamKey is the context key of the *stream.Conn that carries a forwarded request.
type streamKey struct{}

// serveForwarded serves a request of another node, or refuses it so that the node may try again.
func (p *Proxy) serveForwarded(w http.ResponseWriter, r *http.Request) {
	conn := r.Context().Value(streamKey{}).(*stream.Conn)
	restored, term, err := restoreOrigin(r)
	if err != nil {
		p.logFailure(r, "forwarded request is malformed", err)
		http.Error(w, "election: the forwarded request is malformed", http.StatusBadGateway)
	} else if !p.serveAsLeader(w, restored, term) {
		conn.Refuse()
	}
}

// serveAsLeader calls the handler and returns true if this node may do unfenced work in minTerm or
// a later term. Like a call of Lead, the request delays a handover until it has returned.
func (p *Proxy) serveAsLeader(w http.ResponseWriter, r *http.Request, minTerm uint64) bool {
	e := p.elector
	lease := e.validLease()
	if lease == nil {
		return false
	}
	e.mu.Lock()
	s := e.unfenced
	leads := e.spanActive(s) && e.preparedLocked(s) && s.term >= minTerm
	if leads {
		e.running++
	}
	e.mu.Unlock()
	if !leads {
		return false
	}
	defer p.leave(s)
	p.served.Add(1)

	ctx, cancel := context.WithCancelCause(r.Context())
	defer cancel(nil)
	res := &leaderResponse{ResponseWriter: w, proxy: p, span: s, request: r.WithContext(ctx)}
	defer res.release()
	defer context.AfterFunc(s.ctx, func() {
		if backoff.Sleep(ctx, p.handoverGrace(lease)) == nil {
			res.interrupt(cancel)
		}
	})()
	defer func() {
		// The server removes the temporary files only of the request that it created.
		if form := res.request.MultipartForm; form != nil && form != r.MultipartForm {
			_ = form.RemoveAll()
		}
	}()
	p.handler.ServeHTTP(res, res.request)
	res.finish()
	return true
}

// leave undoes the count of serveAsLeader. The election's loop needs the count only after the span.
func (p *Proxy) leave(s *span) {
	e := p.elector
	e.mu.Lock()
	e.running--
	e.mu.Unlock()
	if s.ctx.Err() != nil {
		e.wake()
	}
}

// handoverGrace returns how long a request that began under lease may continue now that its span
// has ended. A leader that steps down keeps the lease for a third of the TTL while requests run, so
// they can use half of that to finish, as long as the lease is valid.
func (p *Proxy) handoverGrace(lease *heldLease) time.Duration {
	e := p.elector
	e.mu.Lock()
	defer e.mu.Unlock()
	if lease.advisory || e.unreleasedTerm != lease.term || e.held.Load() != nil {
		return 0
	}
	return min(e.cfg.TTL/6, e.timeouts.validity()-e.clock.now().ElapsedAsHolder(lease.validFrom))
}

// A leaderResponse is the http.ResponseWriter of a request on the leader. It ends the response with
// the leadership, and makes sure that an interrupted response does not look complete. It has the
// optional methods of the writers of net/http, since many frameworks assert them.
type leaderResponse struct {
	http.ResponseWriter
	proxy   *Proxy
	span    *span
	request *http.Request

	mu          sync.Mutex
	started     bool // the header has been written
	interrupted bool // the request's context has ended with the leadership
	truncated   bool // the response may be incomplete because of that
	cut         bool // writes fail
	released    bool // the handler has returned or hijacked the connection
}

// interrupt cancels the request, and cuts its response off unless the handler returns in time.
func (w *leaderResponse) interrupt(cancel context.CancelCauseFunc) {
	w.mu.Lock()
	defer w.mu.Unlock()
	cancel(context.Cause(w.span.ctx))
	if w.released {
		return
	}
	w.proxy.interrupted.Add(1)
	w.interrupted, w.truncated = true, w.started
	time.AfterFunc(cutoffDelay, w.cutOff)
}

func (w *leaderResponse) cutOff() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.released {
		return
	}
	w.cut, w.truncated = true, true
	if conn, ok := w.request.Context().Value(streamKey{}).(*stream.Conn); ok {
		_ = conn.Close()
		return
	}
	// The handler may be blocked by a client that neither reads nor writes.
	control, past := http.NewResponseController(w.ResponseWriter), time.Unix(1, 0)
	_, _ = control.SetReadDeadline(past), control.SetWriteDeadline(past)
}

func (w *leaderResponse) release() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.released = true
}

// finish is called when the handler has returned.
func (w *leaderResponse) finish() {
	w.mu.Lock()
	hijacked := w.released
	w.released = true
	w.mu.Unlock()
	switch {
	case hijacked:
	case w.truncated:
		abort(w.request)
	case w.interrupted && !w.started: // The default status of 200 would claim success.
		http.Error(w.ResponseWriter, "election: the leadership ended during the request, which may have run", http.StatusBadGateway)
	}
}

// abort breaks the connection of a request, if it belongs to a server.
func abort(r *http.Request) {
	if r.Context().Value(http.ServerContextKey) != nil {
		panic(http.ErrAbortHandler)
	}
}

// begin notes that the response has started. It returns an error if that was cut off.
func (w *leaderResponse) begin() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.started = true; w.cut {
		return ErrNotLeader
	}
	return nil
}

func (w *leaderResponse) WriteHeader(status int) {
	if status >= http.StatusOK {
		_ = w.begin()
	}
	w.ResponseWriter.WriteHeader(status)
}

func (w *leaderResponse) Write(p []byte) (int, error) {
	if err := w.begin(); err != nil {
		return 0, err
	}
	return w.ResponseWriter.Write(p)
}

// ReadFrom lets net/http use sendfile.
func (w *leaderResponse) ReadFrom(r io.Reader) (int64, error) {
	if err := w.begin(); err != nil {
		return 0, err
	}
	return io.Copy(w.ResponseWriter, r)
}

func (w *leaderResponse) Flush() { _ = w.FlushError() }

func (w *leaderResponse) FlushError() error {
	if err := w.begin(); err != nil {
		return err
	}
	return http.NewResponseController(w.ResponseWriter).Flush()
}

// CloseNotify follows the request's context, for gin's Context.Stream.
func (w *leaderResponse) CloseNotify() <-chan bool {
	closed := make(chan bool, 1)
	context.AfterFunc(w.request.Context(), func() { closed <- true })
	return closed
}

func (w *leaderResponse) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// Hijack returns a connection that closes when the leadership ends, even if the handler has
// returned by then.
func (w *leaderResponse) Hijack() (net.Conn, *bufio.ReadWriter, error) {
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
