package s3store

import (
	"io"
	"net/http"
	"sync"
	"time"
)

// bodyCloseTimeout limits the wait for the transport to close the body of a failed request.
const bodyCloseTimeout = time.Second

// sentBodies is a RoundTripper that returns a failure only after the transport has closed the
// request's body. net/http may keep reading the body after RoundTrip returns. That would move the
// offset of the rewound body, and the client's next attempt would send only a part of it.
type sentBodies struct{ next http.RoundTripper }

func (t sentBodies) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Body == nil || r.Body == http.NoBody {
		return t.next.RoundTrip(r)
	}

	body := &sentBody{ReadCloser: r.Body, closed: make(chan struct{})}
	out := *r
	out.Body = body
	res, err := t.next.RoundTrip(&out)
	if err == nil && !isRetryable(res.StatusCode) {
		return res, nil
	}

	timer := time.NewTimer(bodyCloseTimeout)
	defer timer.Stop()
	select {
	case <-body.closed:
	case <-r.Context().Done(): // There is no next attempt.
	case <-timer.C:
	}
	return res, err
}

// isRetryable reports whether the client may repeat a request after a response with this status. S3
// reports a request timeout and an expired token with status 400.
func isRetryable(status int) bool {
	switch status {
	case http.StatusBadRequest, http.StatusRequestTimeout, http.StatusTooManyRequests, 499:
		return true
	}
	return status >= http.StatusInternalServerError
}

// sentBody is the body of a request. Its channel is closed when the transport has closed the body.
type sentBody struct {
	io.ReadCloser
	once   sync.Once
	closed chan struct{}
}

func (b *sentBody) Close() error {
	err := b.ReadCloser.Close()
	b.once.Do(func() { close(b.closed) })
	return err
}
