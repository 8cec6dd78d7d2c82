package api

import (
	"io"
	"net/http"
	"time"
)

// minRate is the lowest average speed of a large transfer, in bytes per second. A faster one never
// times out.
const minRate = 4 << 10

// steady extends the deadlines of a connection while a body is being transferred.
type steady struct {
	http.ResponseWriter
	body  io.Reader // of the request
	began time.Time
	moved int64 // bytes
}

func newSteady(w http.ResponseWriter, body io.Reader) *steady {
	return &steady{ResponseWriter: w, body: body, began: time.Now()}
}

// extendDeadlines counts n more bytes, each of which moves the deadlines by its time at minRate.
func (s *steady) extendDeadlines(n int) {
	s.moved += int64(n)
	until := s.began.Add(writeTimeout + time.Duration(s.moved)*time.Second/minRate)
	rc := http.NewResponseController(s.ResponseWriter)
	_ = rc.SetReadDeadline(until) // where it cannot be set there is none
	_ = rc.SetWriteDeadline(until.Add(writeTimeout))
}

func (s *steady) Write(b []byte) (int, error) {
	s.extendDeadlines(len(b))
	return s.ResponseWriter.Write(b)
}

// ReadFrom lets net/http use sendfile. It passes the content on in chunks, so that a client that
// stops reading gets time for one chunk only.
func (s *steady) ReadFrom(r io.Reader) (written int64, err error) {
	const chunk = 256 << 10
	all, ok := r.(*io.LimitedReader)
	if !ok {
		return io.Copy(struct{ io.Writer }{s}, r)
	}

	for all.N > 0 {
		want := min(all.N, chunk)
		s.extendDeadlines(int(want))
		// sendfile finds a file inside one LimitedReader, but not inside two.
		n, err := io.CopyN(s.ResponseWriter, all.R, want)
		written += n
		all.N -= n
		if err == io.EOF {
			break
		}
		if err != nil {
			return written, err
		}
	}
	return written, nil
}

func (s *steady) Read(b []byte) (int, error) {
	n, err := s.body.Read(b)
	s.extendDeadlines(n)
	return n, err
}
