package attempt

import (
	"context"
	"io"
	"net/http"
	"sync"
)

type logKey struct{}

// Context returns a context whose writing requests a Transport records in l.
func (l *Log) Context(ctx context.Context) context.Context {
	return context.WithValue(ctx, logKey{}, l)
}

// A Transport records each request in the Log of its context, if there is one.
type Transport struct {
	Next http.RoundTripper
	// Refused reports whether a response with a status of 500 or more is the storage's own refusal.
	Refused func(*http.Response) bool
}

func (t Transport) RoundTrip(r *http.Request) (*http.Response, error) {
	log, ok := r.Context().Value(logKey{}).(*Log)
	if !ok || r.Method == http.MethodGet || r.Method == http.MethodHead {
		return t.Next.RoundTrip(r)
	}

	r, body := watchBody(r)
	res, err := t.Next.RoundTrip(r)
	if err != nil {
		if !body.cutShort() {
			log.NoteError(err)
		}
		return nil, err
	}

	if res.StatusCode < http.StatusInternalServerError || !t.Refused(res) {
		log.NoteStatus(res.StatusCode)
	}
	return res, nil
}

// A watchedBody knows whether a request can have been sent in full. A server that refuses a large
// write may close the connection at once, so that the client sees only a failure to send.
type watchedBody struct {
	io.ReadCloser

	mu     sync.Mutex
	unsent int64
	cut    bool
}

// watchBody returns a copy of r that reads its body through the result. A request without a known
// length is returned as it is, and counts as sent in full.
func watchBody(r *http.Request) (*http.Request, *watchedBody) {
	body := &watchedBody{ReadCloser: r.Body, unsent: r.ContentLength}
	if r.ContentLength <= 0 {
		return r, body
	}

	watched := *r
	watched.Body = body
	if r.GetBody != nil {
		watched.GetBody = func() (io.ReadCloser, error) {
			body.release(r.ContentLength) // The copy is not watched.
			return r.GetBody()
		}
	}
	return &watched, body
}

func (b *watchedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if !b.release(int64(n)) {
		return 0, io.ErrClosedPipe
	}
	return n, err
}

// release counts n bytes as sent, and reports whether they may be.
func (b *watchedBody) release(n int64) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.unsent -= n
	return !b.cut
}

// cutShort withholds the rest of the body, and reports whether there is any.
func (b *watchedBody) cutShort() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.cut = true
	return b.unsent > 0
}
