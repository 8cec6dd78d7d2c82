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

func (s *steady) more(n int) {
	s.moved += int64(n)
	until := s.began.Add(writeTimeout + time.Duration(s.moved)*time.Second/minRate)
	rc := http.NewResponseController(s.ResponseWriter)
	_ = rc.SetReadDeadline(until) // where it cannot be set there is none
	_ = rc.SetWriteDeadline(until.Add(writeTimeout))
}

func (s *steady) Write(b []byte) (int, error) {
	s.more(len(b))
	return s.ResponseWriter.Write(b)
}

func (s *steady) Read(b []byte) (int, error) {
	n, err := s.body.Read(b)
	s.more(n)
	return n, err
}
