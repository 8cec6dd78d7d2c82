package wsfanout

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/nines-go/nines/wsfanout/internal/frame"
	"github.com/nines-go/nines/wsfanout/internal/reqctx"
	"github.com/nines-go/nines/wsfanout/internal/sock"
)

// An event stream is a connection like any other, on a socket without a network connection. The
// handler of the GET request writes what the socket has queued, and POST requests supply its input.

const (
	streamWriteTimeout = 30 * time.Second
	maxInputHeader     = 128 // bytes of the first line of a POST request, at most
)

// streamRegistry holds this node's event streams that take input, by their secret.
type streamRegistry struct {
	mu      sync.Mutex
	open    map[string]*stream
	servers map[*http.Server]context.Context // ends when the server begins to shut down
}

type stream struct {
	sock  *sock.Socket
	limit int64  // the maximum size of a frame
	seq   uint64 // the sequence number of the last frame that was accepted
}

func (s *streamRegistry) add(secret string, st *stream) (remove func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.open == nil {
		s.open = map[string]*stream{}
	}
	s.open[secret] = st
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.open, secret)
	}
}

// serverContext returns a context that ends when the server of r begins to shut down.
// http.Server.Shutdown waits for every request, and an event stream would never end.
func (s *streamRegistry) serverContext(r *http.Request) context.Context {
	server, ok := r.Context().Value(http.ServerContextKey).(*http.Server)
	if !ok {
		return context.Background()
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	if s.servers[server] == nil {
		if s.servers == nil {
			s.servers = map[*http.Server]context.Context{}
		}
		ctx, cancel := context.WithCancel(context.Background())
		server.RegisterOnShutdown(cancel)
		s.servers[server] = ctx
	}
	return s.servers[server]
}

// input queues a frame of a client, unless it has been queued before.
func (s *streamRegistry) input(secret string, seq uint64, b []byte) error {
	s.mu.Lock()
	defer s.mu.Unlock()

	st := s.open[secret]
	switch {
	case st == nil:
		return ErrNoConn
	case seq <= st.seq:
		return nil
	case seq > st.seq+1:
		st.sock.Close(closePolicy, "a frame is missing from the sequence")
		return ErrNoConn
	case int64(len(b)) > st.limit:
		st.sock.Close(closeTooLarge, "a frame is too large")
		return ErrTooLarge
	}

	err := st.sock.Put(b)
	if err == nil {
		st.seq = seq
	} else if errors.Is(err, net.ErrClosed) {
		err = ErrNoConn
	}
	return err
}

// serveInput forwards the frame in a POST request to its stream.
func (h *Hub) serveInput(w http.ResponseWriter, r *http.Request) {
	setCORSHeaders(w, r) // the secret authorizes the request, so its origin does not matter
	_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(streamWriteTimeout))

	// A body that is truncated here still exceeds MaxFrame, so the stream's node closes the stream.
	body, err := io.ReadAll(io.LimitReader(r.Body, maxInputHeader+h.cfg.MaxFrame+1))
	line, data, found := bytes.Cut(body, []byte("\n"))
	secret, number, _ := strings.Cut(string(line), " ")
	seq, seqErr := strconv.ParseUint(number, 10, 64)
	validHeader := found && len(line) < maxInputHeader && seqErr == nil && seq != 0
	if err != nil || !validHeader {
		http.Error(w, "the body must be the stream's secret, a space, a sequence number from 1, a line feed and a frame",
			http.StatusBadRequest)
		return
	}

	select {
	case <-h.proto.ready:
		err = h.commands.commandConn(r.Context(), &command{Op: opInput, Conn: secret, Seq: seq, Data: data})
	default:
		err = ErrClosed
	}

	switch {
	case err == nil:
		w.WriteHeader(http.StatusNoContent)
	case errors.Is(err, ErrNoConn) && h.commands.knowsNode(secret):
		http.Error(w, "the stream has ended", http.StatusGone)
	case errors.Is(err, ErrTooLarge):
		http.Error(w, "the frame is too large", http.StatusRequestEntityTooLarge)
	case errors.Is(err, sock.ErrBusy):
		http.Error(w, "the stream has too many frames waiting", http.StatusTooManyRequests)
	default: // another node may be able to reach it
		http.Error(w, "the stream's node is unreachable", http.StatusServiceUnavailable)
	}
}

// serveStream serves an event stream until it ends.
func (ch *connHandler) serveStream(w http.ResponseWriter, r *http.Request, q url.Values) {
	h := ch.hub
	serving := h.streams.serverContext(r) // before Authenticate, which may take a while
	if !ch.checkOrigin(w, r, "") {
		return
	}

	var plain *eventSourceState
	if ch.kind == version1 {
		plain = ch.beginEventSource(w, r, q)
		if plain == nil {
			return
		}
	}

	if !h.admission.enter() {
		ch.retryLater(w, refusedNotServing)
		return
	}
	defer ch.end()
	if !ch.admit(w, r, q) {
		return
	}
	if !sock.CanFlush(w) {
		ch.logRefusal(refusedFlush, "type", fmt.Sprintf("%T", sock.Innermost(w)))
		http.Error(w, "the server cannot stream this response", http.StatusNotImplemented)
		return
	}

	var err error
	if ch.sock, err = h.pool.NewLocal(true); err != nil {
		ch.retryLater(w, refusedNotServing)
		return
	}

	values := context.Background()
	if !h.cfg.NoRequestValues {
		var release func()
		values, release = reqctx.Borrow(r.Context())
		defer release()
	}

	var first []byte
	if plain != nil {
		first = retryField(time.Second)
		plain.sock = ch.sock
	} else {
		secret := h.newConnID()
		defer h.streams.add(secret, &stream{sock: ch.sock, limit: h.cfg.MaxFrame})()
		first = appendEvent(nil, frame.Marshal(frame.Stream{Type: frame.Open, Stream: secret}))
	}

	// When the HTTP server shuts down, send the client to another node.
	defer context.AfterFunc(serving, func() {
		spread := h.cfg.spreadOf(int(h.admission.open.Load()))
		ch.sock.Send(sock.Text(frame.Marshal(frame.Server{Type: frame.Bye, Retry: 1 + rand.Int64N(500+spread.Milliseconds())})))
		ch.sock.Close(closeRestart, reasonRestart)
	})()

	var reader sync.WaitGroup
	reader.Go(func() { ch.serve(values) })
	defer reader.Wait()
	defer ch.sock.Abort()
	ch.writeStream(w, r, first, plain)
}

// startStream writes the header of an event stream.
func startStream(w http.ResponseWriter) {
	header := w.Header()
	header.Set("Content-Type", "text/event-stream")
	header.Set("Cache-Control", "no-store, no-transform")
	header.Set("X-Accel-Buffering", "no") // for nginx
	w.WriteHeader(http.StatusOK)
}

// writeStream writes b and then the socket's frames, until either side ends the stream.
func (ch *connHandler) writeStream(w http.ResponseWriter, r *http.Request, b []byte, plain *eventSourceState) {
	deadline := &writeDeadline{conn: http.NewResponseController(sock.Innermost(w))}
	defer deadline.release()
	defer ch.sock.OnAbort(deadline.interrupt)()

	startStream(w)
	out := http.NewResponseController(w)
	for last := false; ; {
		deadline.set(time.Now().Add(streamWriteTimeout))
		if _, err := w.Write(b); err != nil || out.Flush() != nil || last {
			return
		}

		deadline.set(time.Time{}) // over HTTP/2, an idle stream would be reset when it passed
		frames, err := ch.sock.Take(r.Context())
		if err != nil {
			return
		}

		b = b[:0]
		if cap(b) > 4<<10 {
			b = nil
		}
		for _, f := range frames {
			if code, reason, ok := f.CloseStatus(); ok {
				b = appendEvent(b, frame.Marshal(frame.Stream{Type: frame.Close, Code: code, Reason: reason}))
				last = true
			} else if plain != nil {
				b = plain.appendFrame(b, f.Payload())
			} else {
				b = appendEvent(b, f.Payload())
			}
		}
	}
}

// writeDeadline lets another goroutine interrupt a blocked write, but only while the handler runs.
type writeDeadline struct {
	mu   sync.Mutex
	conn *http.ResponseController // nil once interrupted or released
}

func (d *writeDeadline) set(t time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.conn != nil {
		_ = d.conn.SetWriteDeadline(t) // without support, TCP's own timeouts apply
	}
}

func (d *writeDeadline) end(t time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.conn != nil {
		_ = d.conn.SetWriteDeadline(t)
		d.conn = nil
	}
}

func (d *writeDeadline) interrupt() { d.end(time.Unix(1, 0)) }

// release leaves net/http time to finish the response.
func (d *writeDeadline) release() { d.end(time.Now().Add(streamWriteTimeout)) }

// appendEvent appends a frame as an event. JSON has line breaks only between its tokens. An event
// cannot carry a carriage return, so data that has one is repeated in escaped form.
func appendEvent(b, payload []byte) []byte {
	if bytes.IndexByte(payload, '\r') >= 0 {
		payload = frame.WithExact(payload)
	}
	for {
		b = append(b, "data: "...)
		i := bytes.IndexAny(payload, "\r\n")
		if i < 0 {
			return append(append(b, payload...), "\n\n"...)
		}
		b = append(append(b, payload[:i]...), '\n')
		payload = payload[i+1:]
	}
}
