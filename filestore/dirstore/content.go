package dirstore

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"sync"
	"syscall"

	"github.com/nines-go/nines/filestore"
)

// errWouldBlock is returned by tryOpen, tryRead and their callers when the kernel's cache cannot
// serve a call. The caller then takes the slow path through await.
var errWouldBlock = errors.New("the storage must be asked")

const (
	readBufferSize = 256 << 10

	// Reads below smallRead that continue another are served from readAhead bytes, because copying
	// them from the processor's cache costs less than a system call.
	smallRead = 16 << 10
	readAhead = 64 << 10
)

// readBuffers holds the buffers for small reads and for reads that run in another goroutine.
var readBuffers = sync.Pool{New: func() any { return new([readBufferSize]byte) }}

// fileReader reads a range of an open file. It reads cached data directly. Other data is read by
// another goroutine into a separate buffer, so that Read can return when the context ends.
type fileReader struct {
	ctx    context.Context // from Get
	f      *os.File
	conn   syscall.RawConn // for tryRead; nil if the file does not support it
	memory bool            // the file is on tmpfs
	cached bool            // tryOpen opened the file, so it is local and Close need not block
	local  bool            // the file is on a local file system

	start, pos, end int64
	sequential      bool // there has been a Read since the last Seek
	buf             *[readBufferSize]byte
	rest            []byte // the unread bytes of buf, which start at pos
}

// newFileReader returns a reader for the range of f that opts selects. The reader owns f.
func (v *volume) newFileReader(ctx context.Context, f *os.File, fi fs.FileInfo, cached bool, opts *filestore.GetOptions) *fileReader {
	n := max(fi.Size()-opts.Offset, 0)
	if opts.Length > 0 {
		n = min(n, opts.Length)
	}

	memory := v.memory && device(fi) == device(v.info)
	c := &fileReader{ctx: ctx, f: f, memory: memory, cached: cached, start: opts.Offset, pos: opts.Offset, end: opts.Offset + n}
	c.local = v.local && device(fi) == device(v.info)
	c.conn, _ = f.SyscallConn() // After an error, conn is nil and all reads take the slow path.
	return c
}

func (c *fileReader) Read(b []byte) (int, error) {
	if c.pos >= c.end {
		c.release()
		return 0, io.EOF
	}

	b = b[:min(int64(len(b)), c.end-c.pos)]
	if len(b) == 0 {
		return 0, nil
	}

	if len(c.rest) == 0 && c.sequential && len(b) < smallRead {
		c.tryReadAhead()
	}
	c.sequential = true

	if len(c.rest) == 0 {
		n, err := tryRead(c.conn, b, c.pos, c.memory)
		if !errors.Is(err, errWouldBlock) {
			return c.advance(n, err)
		}
		if errors.Is(err, errors.ErrUnsupported) { // Later reads need not try again.
			c.conn = nil
		}
		if c.ctx.Done() == nil { // The context never ends, so the read may block the caller.
			return c.advance(c.f.ReadAt(b, c.pos))
		}
		if err := c.fetch(); err != nil {
			return 0, err
		}
	}

	n := copy(b, c.rest)
	c.rest = c.rest[n:]
	c.pos += int64(n)
	if c.pos == c.end {
		c.release()
	}
	return n, nil
}

// tryReadAhead fills buf from pos if the data is cached.
func (c *fileReader) tryReadAhead() {
	if c.buf == nil {
		c.buf = readBuffers.Get().(*[readBufferSize]byte)
	}
	n, _ := tryRead(c.conn, c.buf[:min(c.end-c.pos, readAhead)], c.pos, c.memory) // Read repeats a failure.
	c.rest = c.buf[:n]
}

// Send implements transfer.Sender. It refuses a file on a network mount, because sendfile cannot be
// abandoned if the server hangs.
func (c *fileReader) Send(w io.ReaderFrom, n int64) (int64, error) {
	if !c.local {
		return 0, errors.ErrUnsupported
	}

	if _, err := c.f.Seek(c.pos, io.SeekStart); err != nil {
		return 0, errors.ErrUnsupported
	}
	sent, err := w.ReadFrom(&io.LimitedReader{R: c.f, N: n})
	c.pos += sent
	c.rest = nil
	return sent, err
}

// advance moves pos past n bytes that were read, and translates the error. A file that has shrunk
// since it was opened gives io.ErrUnexpectedEOF.
func (c *fileReader) advance(n int, err error) (int, error) {
	c.pos += int64(n)
	switch {
	case n > 0:
		return n, nil
	case err == nil || err == io.EOF:
		return 0, io.ErrUnexpectedEOF
	case isStale(err):
		return 0, fmt.Errorf("%w: it was replaced while it was read: %w", filestore.ErrPrecondition, err)
	}
	return 0, err
}

// fetch fills buf from pos in another goroutine, and waits until that is done or the context ends.
func (c *fileReader) fetch() error {
	c.release()
	f := c.f
	at := c.pos
	want := min(c.end-c.pos, readBufferSize)

	type fetched struct {
		piece *[readBufferSize]byte
		n     int
	}

	got, err := await(c.ctx, 0, func() (fetched, error) {
		p := readBuffers.Get().(*[readBufferSize]byte)
		n, err := f.ReadAt(p[:want], at)
		return fetched{p, n}, err
	}, func(late fetched) { readBuffers.Put(late.piece) })

	if got.piece == nil {
		return err
	}
	c.buf = got.piece
	if got.n == 0 {
		_, err = c.advance(0, err)
		return err
	}
	c.rest = got.piece[:got.n]
	return nil
}

// release returns buf to the pool.
func (c *fileReader) release() {
	if c.buf != nil {
		readBuffers.Put(c.buf)
		c.buf = nil
		c.rest = nil
	}
}

// Seek implements io.Seeker, with offsets relative to the range.
func (c *fileReader) Seek(offset int64, whence int) (int64, error) {
	switch whence {
	case io.SeekStart:
		offset += c.start
	case io.SeekCurrent:
		offset += c.pos
	case io.SeekEnd:
		offset += c.end
	}
	if offset < c.start {
		return 0, fs.ErrInvalid
	}
	c.pos = offset
	c.rest = nil
	c.sequential = false
	return offset - c.start, nil
}

// Close closes the file. If the storage hangs, Close returns soon after the context of Get ends.
func (c *fileReader) Close() error {
	if c.cached && isLinked(c.conn) { // Closing a deleted file frees its blocks, which can block.
		return c.f.Close()
	}

	_, err := await(c.ctx, cancelGrace, func() (struct{}, error) { return struct{}{}, c.f.Close() }, nil)
	if err != nil && err == c.ctx.Err() {
		return nil // The file is closed in the background when the storage recovers.
	}
	return err
}
