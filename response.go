package nines

import (
	"bufio"
	"context"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// A responseKind says how a shutdown treats a response.
type responseKind int

const (
	ordinary    responseKind = iota // is waited for
	openEnded                       // may be a download, and is ended if it is silent at the cutoff
	awaited                         // should become an event stream, and is ended if it stays silent
	eventStream                     // is ended, because its client reconnects
)

// A response is an http.ResponseWriter that observes whether the handler serves a stream. It has
// the optional methods of the writers of net/http, since many frameworks assert them.
type response struct {
	http.ResponseWriter
	ctx      context.Context
	draining *atomic.Bool
	method   string
	// mayCut says that the client can repeat the request, and would notice a broken response. Over
	// HTTP/1.0, a broken response looks like a complete one.
	mayCut bool

	mu        sync.Mutex
	started   bool         // the header has been written
	kind      responseKind // so far
	onFlush   responseKind // the kind that a flush reveals
	writing   int          // calls in progress
	active    bool         // a call has ended since the last check
	released  bool         // the handler has returned or taken over the connection
	truncated bool         // it was ended for its silence
}

func newResponse(ctx context.Context, w http.ResponseWriter, r *http.Request, draining *atomic.Bool) *response {
	res := &response{ResponseWriter: w, ctx: ctx, draining: draining, method: r.Method}
	res.mayCut = r.Method == http.MethodGet && r.ContentLength == 0 && r.ProtoAtLeast(1, 1)
	if r.Method == http.MethodGet && r.Header.Get("Accept") == "text/event-stream" {
		res.kind = awaited // the handler may wait for the first event before it writes the header
	}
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
// first interval, and cancel if the response is a stream.
func (w *response) watch(interval time.Duration, cutoff time.Time, interrupt, cancel func()) {
	ticker := time.NewTicker(interval)
	defer ticker.Stop()
	for silent, done := 0, false; !done; {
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
		if silent++; w.active || w.writing > 0 {
			silent, w.active = 0, false
		}
		if done = w.released; !done {
			interrupt()
			w.truncated = silent >= idleChecks &&
				(w.kind == awaited || w.kind == openEnded && time.Now().After(cutoff))
			if done = w.truncated || w.kind == eventStream; done {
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
	w.started, w.kind = true, ordinary
	header := w.Header()
	if w.draining.Load() && w.method != http.MethodConnect {
		header.Set("Connection", "close") // HTTP/2 sends GOAWAY instead
	}
	mediaType, _, _ := strings.Cut(header.Get("Content-Type"), ";")
	mediaType = strings.ToLower(strings.TrimSpace(mediaType))
	switch events := mediaType == "text/event-stream"; {
	case header.Get("Content-Length") != "" || header.Get("Content-Disposition") != "":
	case events && w.method == http.MethodGet:
		w.kind, w.onFlush = eventStream, eventStream
	case events || w.mayCut && mayStream(mediaType):
		w.onFlush = openEnded
	}
}

// mayStream reports whether endless responses commonly have the media type. Pages, exports and
// archives are flushed too, but they end.
func mayStream(mediaType string) bool {
	return mediaType == "" || mediaType == "text/plain" || strings.Contains(mediaType, "json")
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

func (w *response) Write(p []byte) (int, error) {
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
