package election

import (
	"cmp"
	"context"
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nines-go/nines/election/internal/stream"
	"github.com/nines-go/nines/internal/backoff"
	"github.com/nines-go/nines/internal/inflight"
)

// cutoffDelay is how long a handler may still write after its context has ended with the
// leadership, so that it can report the outcome.
const cutoffDelay = 500 * time.Millisecond

// streamKey is the context key of the *stream.Conn that carries a forwarded request.
type streamKey struct{}

// A sender describes the node that forwarded a request. It is zero for a local request.
type sender struct {
	conn     *stream.Conn
	term     uint64 // the leader must hold this term or a later one
	extended bool   // see extendedOrigin
}

// serveForwarded serves a request of another node, or refuses it so that the node may try again.
func (p *Proxy) serveForwarded(w http.ResponseWriter, r *http.Request) {
	conn := r.Context().Value(streamKey{}).(*stream.Conn)
	// The context ends with the stream. That of net/http would also end when a read is interrupted.
	ctx, cancel := context.WithCancel(context.WithoutCancel(r.Context()))
	defer cancel()
	defer context.AfterFunc(conn.Context(), cancel)()
	if r = r.WithContext(ctx); r.ContentLength < 0 {
		r.Body = streamedBody{r.Body, conn}
	}
	restored, from, err := restoreOrigin(r)
	from.conn = conn
	if err != nil {
		p.logFailure(r, "forwarded request is malformed", err)
		http.Error(w, "election: the forwarded request is malformed", http.StatusBadGateway)
	} else if !p.serveAsLeader(w, restored, from) {
		conn.Refuse()
	}
}

// A streamedBody is a request's body whose Close interrupts Read, as in HTTP/2. gRPC relies on that.
type streamedBody struct {
	io.ReadCloser
	conn *stream.Conn
}

func (b streamedBody) Close() error {
	_ = b.conn.SetReadDeadline(time.Unix(1, 0))
	_ = b.ReadCloser.Close() // It fails if it tries to read the rest.
	return nil
}

// serveAsLeader calls the handler and returns true if this node may do unfenced work. Like a call of
// Lead, the request delays a handover until it has returned.
func (p *Proxy) serveAsLeader(w http.ResponseWriter, r *http.Request, from sender) bool {
	e := p.elector
	lease := e.validLease()
	if lease == nil {
		return false
	}
	e.mu.Lock()
	s := e.unfenced
	var counter *int
	if e.spanActive(s) && e.preparedLocked(s) && s.term >= from.term {
		counter = s.drain.admit()
	}
	if counter == nil {
		e.mu.Unlock()
		return false
	}
	e.running++
	e.mu.Unlock()
	p.served.Add(1)

	ctx, cancel := context.WithCancelCause(r.Context())
	res := &leaderResponse{ResponseWriter: w, proxy: p, span: s, request: r.WithContext(ctx), from: from, counter: counter}
	defer res.uncount(1)
	defer cancel(nil)
	defer res.release()
	var kind inflight.Kind
	if res.classifier, kind = inflight.Classify(r); kind != inflight.Ordinary {
		res.uncount(0)
	}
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

// uncount stops a drain from waiting for the request, and subtracts from Elector.running. The
// election's loop needs these counts only in a drain and after the span.
func (w *leaderResponse) uncount(running int) {
	e := w.proxy.elector
	e.mu.Lock()
	defer e.mu.Unlock()
	e.running -= running
	if w.counter != nil {
		*w.counter--
		w.counter = nil
	}
	if w.span.ctx.Err() != nil || !w.span.drain.deadline.IsZero() {
		e.wake()
	}
}

// markStream notes that the response may be endless, so that neither node's shutdown waits for it.
func (w *leaderResponse) markStream() {
	if w.marked.Swap(true) {
		return
	}
	w.uncount(0)
	if w.from.conn != nil {
		w.from.conn.Mark()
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
	proxy      *Proxy
	span       *span
	request    *http.Request
	from       sender
	classifier inflight.Classifier
	counter    *int // in span.drain, or nil after uncount; Elector.mu guards it
	marked     atomic.Bool

	mu            sync.Mutex
	started       bool // the header has been written
	kind, onFlush inflight.Kind
	interrupted   bool // the request's context has ended with the leadership
	truncated     bool // the response may be incomplete because of that
	cut           bool // writes fail
	released      bool // the handler has returned or hijacked the connection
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
	if w.from.conn != nil {
		_ = w.from.conn.Close()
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
	case w.bridgesHTTP2():
		for name := range w.Header() {
			if strings.HasPrefix(name, http.TrailerPrefix) {
				w.Flush() // A short response would otherwise get a Content-Length.
				break
			}
		}
	}
}

// bridgesHTTP2 reports whether the response travels as HTTP/1.1 to a client of HTTP/2. That client
// can receive trailers with any response, but HTTP/1.1 carries them only in a chunked one.
func (w *leaderResponse) bridgesHTTP2() bool { return w.from.extended && w.request.ProtoMajor > 1 }

// abort breaks the connection of a request, if it belongs to a server.
func abort(r *http.Request) {
	if r.Context().Value(http.ServerContextKey) != nil {
		panic(http.ErrAbortHandler)
	}
}

// begin notes that the response has started, and writes its header if status is not 0. It returns
// an error if the response was cut off.
func (w *leaderResponse) begin(status int, flush bool) error {
	w.mu.Lock()
	first, cut := !w.started && !w.released, w.cut
	w.started = true
	if first {
		w.kind, w.onFlush = w.classifier.Kinds(w.Header())
	}
	endless := w.kind != inflight.Ordinary || flush && w.onFlush != inflight.Ordinary
	w.mu.Unlock()
	if endless {
		w.markStream()
	}
	if first && w.bridgesHTTP2() && w.request.Method != http.MethodHead && moveHeader(w.Header(), "Content-Length", lengthHeader) {
		defer moveHeader(w.Header(), lengthHeader, "Content-Length")
		status = cmp.Or(status, http.StatusOK)
	}
	if status != 0 {
		w.ResponseWriter.WriteHeader(status)
	}
	if cut {
		return ErrNotLeader
	}
	return nil
}

// moveHeader renames a field, and reports whether it exists.
func moveHeader(h http.Header, from, to string) bool {
	values, ok := h[from]
	if ok {
		h[to] = values
		delete(h, from)
	}
	return ok
}

func (w *leaderResponse) WriteHeader(status int) {
	if status == http.StatusSwitchingProtocols {
		w.markStream()
	}
	if status < http.StatusOK {
		w.ResponseWriter.WriteHeader(status)
	} else {
		_ = w.begin(status, false)
	}
}

func (w *leaderResponse) Write(p []byte) (int, error) {
	if err := w.begin(0, false); err != nil {
		return 0, err
	}
	return w.ResponseWriter.Write(p)
}

// ReadFrom lets net/http use sendfile.
func (w *leaderResponse) ReadFrom(r io.Reader) (int64, error) {
	if err := w.begin(0, false); err != nil {
		return 0, err
	}
	return io.Copy(w.ResponseWriter, r)
}

func (w *leaderResponse) Flush() { _ = w.FlushError() }

func (w *leaderResponse) FlushError() error {
	if err := w.begin(0, true); err != nil {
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
