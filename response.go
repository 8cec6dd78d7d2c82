package nines

import (
	"bufio"
	"context"
	"io"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nines-go/nines/internal/inflight"
)

// A response is an http.ResponseWriter that observes whether the handler serves a stream. It has
// the optional methods of the writers of net/http, since many frameworks assert them.
type response struct {
	http.ResponseWriter
	ctx        context.Context
	draining   *atomic.Bool
	method     string
	classifier inflight.Classifier

	mu        sync.Mutex
	started   bool          // the header has been written
	kind      inflight.Kind // so far
	onFlush   inflight.Kind // the kind that a flush reveals
	writing   int           // calls in progress
	active    bool          // a call has ended since the last check
	released  bool          // the handler has returned or taken over the connection
	truncated bool          // it was ended for its silence, or aborted
}

func newResponse(ctx context.Context, w http.ResponseWriter, r *http.Request, draining *atomic.Bool) *response {
	res := &response{ResponseWriter: w, ctx: ctx, draining: draining, method: r.Method}
	res.classifier, res.kind = inflight.Classify(r)
	return res
}

// writer returns w with the methods that are particular to its protocol.
func (w *response) writer() http.ResponseWriter {
	switch w.ResponseWriter.(type) {
	case http.Hijacker:
		return http1Response{w}
	case http.Pusher:
		return http2Response{w}
	}
	return w
}

// watch runs from when the server stops until the handler returns. It calls interrupt after the
// first interval, which ends waits such as that of Subscription.Next, and cancel if the response is
// a stream. The comment of Run lists the kinds of stream.
//
// An open-ended response may also be a download that will finish, so its silence ends it only after
// cutoff.
func (w *response) watch(interval time.Duration, cutoff time.Time, interrupt, cancel func()) {
	ticker := time.NewTicker(interval)
	defer ticker.Stop()

	silent := 0 // intervals in a row without a write
	for done := false; !done; {
		select {
		case <-ticker.C:
		case <-w.ctx.Done(): // the handler has returned, or the client has gone
			w.mu.Lock()
			defer w.mu.Unlock()
			if !w.released {
				interrupt()
			}
			return
		}

		w.mu.Lock()
		silent++
		if w.active || w.writing > 0 {
			silent = 0
			w.active = false
		}

		done = w.released
		if !done {
			interrupt()
			lastChance := w.kind == inflight.OpenEnded && time.Now().After(cutoff)
			endsIfSilent := w.kind == inflight.Awaited || lastChance
			w.truncated = silent >= idleChecks && endsIfSilent

			done = w.truncated || w.kind == inflight.EventStream
			if done {
				cancel()
				// The handler may be blocked by a client that does not read.
				_ = http.NewResponseController(w.ResponseWriter).SetWriteDeadline(time.Now().Add(2 * interval))
			}
		}
		w.mu.Unlock()
	}
}

// release stops watch from touching the request.
func (w *response) release() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.released = true
}

// finish is called when the handler has returned.
func (w *response) finish() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.startLocked()
	if w.truncated {
		// The response may have been a stalled download, which must not look complete.
		panic(http.ErrAbortHandler)
	}
}

// startLocked completes and classifies the header just before it is written.
func (w *response) startLocked() {
	if w.started || w.released {
		return
	}
	w.started = true

	header := w.Header()
	if w.draining.Load() && w.method != http.MethodConnect {
		header.Set("Connection", "close") // HTTP/2 sends GOAWAY instead
	}
	w.kind, w.onFlush = w.classifier.Kinds(header)
}

// beginWrite and endWrite enclose each call that may block on the client.
func (w *response) beginWrite(flush bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.startLocked()
	w.writing++
	if flush {
		w.kind = w.onFlush
	}
}

func (w *response) endWrite() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.writing--
	w.active = true
}

func (w *response) WriteHeader(status int) {
	w.mu.Lock()
	if status == http.StatusSwitchingProtocols {
		w.released = true
	} else if status >= http.StatusOK {
		w.startLocked()
	}
	w.mu.Unlock()

	w.ResponseWriter.WriteHeader(status)
}

// abort breaks the response now, and again in finish, because middleware may clear the deadline.
func (w *response) abort() {
	w.mu.Lock()
	defer w.mu.Unlock()

	w.truncated = true
	inflight.FailWrites(w.ResponseWriter)
}

func (w *response) Write(p []byte) (int, error) {
	if inflight.IsAbort(p) {
		w.abort()
		return 0, nil
	}

	w.beginWrite(false)
	defer w.endWrite()
	return w.ResponseWriter.Write(p)
}

func (w *response) WriteString(s string) (int, error) {
	w.beginWrite(false)
	defer w.endWrite()
	return io.WriteString(w.ResponseWriter, s)
}

func (w *response) Flush() { _ = w.FlushError() }

func (w *response) FlushError() error {
	w.beginWrite(true)
	defer w.endWrite()
	return http.NewResponseController(w.ResponseWriter).Flush()
}

// CloseNotify follows the request's context, so that it also ends a stream of gin's Context.Stream.
func (w *response) CloseNotify() <-chan bool {
	closed := make(chan bool, 1)
	context.AfterFunc(w.ctx, func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		if !w.released {
			closed <- true
		}
	})
	return closed
}

func (w *response) SetReadDeadline(t time.Time) error {
	return http.NewResponseController(w.ResponseWriter).SetReadDeadline(t)
}

func (w *response) SetWriteDeadline(t time.Time) error {
	return http.NewResponseController(w.ResponseWriter).SetWriteDeadline(t)
}

func (w *response) EnableFullDuplex() error {
	return http.NewResponseController(w.ResponseWriter).EnableFullDuplex()
}

func (w *response) Unwrap() http.ResponseWriter { return w.ResponseWriter }

type http1Response struct{ *response }

func (w http1Response) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	w.release()
	return http.NewResponseController(w.ResponseWriter).Hijack()
}

// ReadFrom lets net/http use sendfile.
func (w http1Response) ReadFrom(r io.Reader) (int64, error) {
	w.beginWrite(false)
	defer w.endWrite()
	if to, ok := w.ResponseWriter.(io.ReaderFrom); ok {
		return to.ReadFrom(r)
	}
	return io.Copy(w.ResponseWriter, r)
}

type http2Response struct{ *response }

func (w http2Response) Push(target string, opts *http.PushOptions) error {
	return w.ResponseWriter.(http.Pusher).Push(target, opts)
}
