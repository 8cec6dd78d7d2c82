package filestore

import (
	"bytes"
	"context"
	"io"
	"strings"
	"sync"
	"sync/atomic"
)

// sourceBuffer is the size of one read from a source. A source has two buffers, so that it can be
// read while the storage writes.
const sourceBuffer = 256 << 10

var sourceBuffers = sync.Pool{New: func() any { return new([sourceBuffer]byte) }}

// source reads the caller's reader in a separate goroutine, so that a Put returns when its context
// ends even if that reader blocks.
type source struct {
	ctx  context.Context
	full chan chunk               // chunks that pump has read and Read has not yet taken
	free chan *[sourceBuffer]byte // buffers that pump may fill
	stop chan struct{}            // closed by close
	done chan struct{}            // closed when pump has returned
	wg   sync.WaitGroup

	current chunk
	rest    []byte // the unread bytes of current
}

// chunk is the result of one Read of the caller's reader.
type chunk struct {
	buf *[sourceBuffer]byte
	n   int
	err error // the error that follows these bytes
}

// newSource wraps r in a reader that fails once ctx has ended. The caller must call the returned
// function when it has finished reading.
func newSource(ctx context.Context, r io.Reader) (io.Reader, func()) {
	switch r.(type) {
	case *bytes.Reader, *bytes.Buffer, *strings.Reader: // These never block.
		return ctxReader{ctx, r}, func() {}
	}

	r = &progressReader{r}
	if ctx.Done() == nil { // The context never ends, so nothing has to interrupt a Read.
		return r, func() {}
	}

	s := &source{ctx: ctx, full: make(chan chunk, 1), free: make(chan *[sourceBuffer]byte, 2), stop: make(chan struct{}), done: make(chan struct{})}
	s.free <- sourceBuffers.Get().(*[sourceBuffer]byte)
	s.free <- sourceBuffers.Get().(*[sourceBuffer]byte)
	s.wg.Go(func() { s.pump(r) })
	return s, s.close
}

// pump fills free buffers from r and passes them to Read, until r fails or ends, or close is
// called.
func (s *source) pump(r io.Reader) {
	defer close(s.done)
	for {
		var c chunk
		select {
		case c.buf = <-s.free:
		case <-s.stop:
			return
		}

		c.n, c.err = r.Read(c.buf[:])
		select {
		case s.full <- c:
		case <-s.stop:
			return
		}
		if c.err != nil {
			return
		}
	}
}

func (s *source) Read(b []byte) (int, error) {
	for len(s.rest) == 0 {
		if err := s.ctx.Err(); err != nil {
			return 0, s.ctx.Err()
		}
		if s.current.err != nil {
			return 0, s.current.err
		}

		if s.current.buf != nil {
			s.free <- s.current.buf
			s.current.buf = nil
		}
		select {
		case s.current = <-s.full:
			s.rest = s.current.buf[:s.current.n]
		case <-s.ctx.Done():
			return 0, s.ctx.Err()
		}
	}

	n := copy(b, s.rest)
	s.rest = s.rest[n:]
	return n, nil
}

// close stops pump, waits for it so that the caller may use its reader again, and recycles the
// buffers. Once the context has ended, it neither waits nor recycles, because one Read of the
// caller's reader may still be in flight.
func (s *source) close() {
	close(s.stop)
	select {
	case <-s.done:
	case <-s.ctx.Done():
	}

	if s.ctx.Err() != nil {
		return
	}
	s.wg.Wait()

	if s.current.buf != nil {
		sourceBuffers.Put(s.current.buf)
	}
	for {
		select {
		case c := <-s.full:
			sourceBuffers.Put(c.buf)
		case b := <-s.free:
			sourceBuffers.Put(b)
		default:
			return
		}
	}
}

// maxEmptyReads limits the consecutive reads that return neither bytes nor an error.
const maxEmptyReads = 100

// progressReader repeats a Read that returns neither bytes nor an error, and fails with
// io.ErrNoProgress after maxEmptyReads.
type progressReader struct{ r io.Reader }

func (m *progressReader) Read(b []byte) (int, error) {
	for range maxEmptyReads {
		if n, err := m.r.Read(b); n > 0 || err != nil || len(b) == 0 {
			return n, err
		}
	}
	return 0, io.ErrNoProgress
}

// ctxReader checks its context before each Read.
type ctxReader struct {
	ctx context.Context
	r   io.Reader
}

func (r ctxReader) Read(b []byte) (int, error) {
	if r.ctx.Err() != nil {
		return 0, r.ctx.Err()
	}
	return r.r.Read(b)
}

// WriteTo lets a driver use content that is already in memory without copying it.
func (r ctxReader) WriteTo(w io.Writer) (int64, error) {
	if r.ctx.Err() != nil {
		return 0, r.ctx.Err()
	}

	if _, isString := r.r.(*strings.Reader); isString { // Its WriteTo would copy the whole string.
		return io.Copy(w, struct{ io.Reader }{r})
	}
	return io.Copy(w, r.r)
}

// countingReader counts the bytes that are read from r.
type countingReader struct {
	r io.Reader
	n atomic.Int64 // A driver may read in another goroutine.
}

func (c *countingReader) Read(b []byte) (int, error) {
	n, err := c.r.Read(b)
	c.n.Add(int64(n))
	return n, err
}

// WriteTo keeps the WriteTo of ctxReader within the driver's reach.
func (c *countingReader) WriteTo(w io.Writer) (int64, error) {
	n, err := io.Copy(w, c.r)
	c.n.Add(n)
	return n, err
}
