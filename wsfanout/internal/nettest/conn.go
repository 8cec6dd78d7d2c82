package nettest

import (
	"bytes"
	"io"
	"net"
	"os"
	"sync"
	"syscall"
	"time"
)

// A Conn is one end of a connection. Unlike net.Pipe it has a buffer, as a socket does, so a write
// does not wait for the reader.
type Conn struct {
	local, remote net.Addr
	in, out       *stream
}

// A stream is one direction of a connection.
type stream struct {
	mu      sync.Mutex
	changed sync.Cond
	data    bytes.Buffer
	size    int // the most that data holds
	reader  end
	writer  end
}

// An end is the state of the reader or the writer of a stream.
type end struct {
	closed   bool
	deadline time.Time
}

func (e *end) err() error {
	if e.closed {
		return net.ErrClosed
	} else if !e.deadline.IsZero() && !time.Now().Before(e.deadline) {
		return os.ErrDeadlineExceeded
	}
	return nil
}

func newPair(a, b net.Addr) (*Conn, *Conn) {
	ab := &stream{size: 256 << 10}
	ba := &stream{size: 256 << 10}
	ab.changed.L = &ab.mu
	ba.changed.L = &ba.mu
	return &Conn{a, b, ba, ab}, &Conn{b, a, ab, ba}
}

// update calls fn with the lock, and wakes the calls that wait. It returns nil.
func (s *stream) update(fn func()) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	fn()
	s.changed.Broadcast()
	return nil
}

// waitLocked waits for a change of the stream or for the deadline of e.
func (s *stream) waitLocked(e *end) {
	if !e.deadline.IsZero() {
		defer time.AfterFunc(time.Until(e.deadline), func() { _ = s.update(func() {}) }).Stop()
	}
	s.changed.Wait()
}

func (c *Conn) Read(b []byte) (int, error) {
	s := c.in
	s.mu.Lock()
	defer s.mu.Unlock()
	for ; ; s.waitLocked(&s.reader) {
		if err := s.reader.err(); err != nil {
			return 0, err
		} else if s.data.Len() > 0 {
			s.changed.Broadcast()
			return s.data.Read(b)
		} else if s.writer.closed {
			return 0, io.EOF
		}
	}
}

func (c *Conn) Write(b []byte) (n int, err error) {
	s := c.out
	s.mu.Lock()
	defer s.mu.Unlock()
	for ; ; s.waitLocked(&s.writer) {
		k, err := s.writeLocked(b[n:])
		n += k
		if err != nil || n == len(b) {
			return n, err
		}
	}
}

// TryWrite writes what fits in the buffer. Package sock uses it in place of a nonblocking system
// call.
func (c *Conn) TryWrite(b []byte) (int, error) {
	c.out.mu.Lock()
	defer c.out.mu.Unlock()
	return c.out.writeLocked(b)
}

func (s *stream) writeLocked(b []byte) (int, error) {
	if err := s.writer.err(); err != nil {
		return 0, err
	} else if s.reader.closed {
		return 0, syscall.EPIPE
	}

	n := min(len(b), max(0, s.size-s.data.Len()))
	if n > 0 {
		s.changed.Broadcast()
	}
	return s.data.Write(b[:n])
}

// SetWriteBuffer sets how many bytes may wait for the peer to read them. The default is 256 KiB.
func (c *Conn) SetWriteBuffer(n int) error { return c.out.update(func() { c.out.size = n }) }

// CloseWrite lets the peer read io.EOF after the bytes that were written.
func (c *Conn) CloseWrite() error { return c.out.update(func() { c.out.writer.closed = true }) }

func (c *Conn) Close() error {
	_ = c.CloseWrite()
	return c.in.update(func() { c.in.reader.closed = true })
}

func (c *Conn) SetDeadline(t time.Time) error {
	_ = c.SetReadDeadline(t)
	return c.SetWriteDeadline(t)
}

func (c *Conn) SetReadDeadline(t time.Time) error {
	return c.in.update(func() { c.in.reader.deadline = t })
}

func (c *Conn) SetWriteDeadline(t time.Time) error {
	return c.out.update(func() { c.out.writer.deadline = t })
}

func (c *Conn) LocalAddr() net.Addr  { return c.local }
func (c *Conn) RemoteAddr() net.Addr { return c.remote }
