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

// errWait is returned by what does only what takes no waiting for the storage.
var errWait = errors.New("the storage must be asked")

const pieceSize = 256 << 10

// pieces are what is read beside the caller.
var pieces = sync.Pool{New: func() any { return new([pieceSize]byte) }}

// content reads a part of an open file. What the system has in memory is read at once; for the rest the storage is waited for by another goroutine, into a
// buffer of its own, so that a Read ends with the context.
type content struct {
	ctx    context.Context // of Get
	f      *os.File
	conn   syscall.RawConn // nil: the storage is always waited for
	memory bool            // the file system is in memory
	near   bool            // closing asks nobody

	start, pos, end int64
	piece           *[pieceSize]byte
	rest            []byte // of piece, from pos on
}

// newContent takes f over.
func (d *volume) newContent(ctx context.Context, f *os.File, fi fs.FileInfo, near bool, opts *filestore.GetOptions) *content {
	n := max(fi.Size()-opts.Offset, 0)
	if opts.Length > 0 {
		n = min(n, opts.Length)
	}
	memory := d.memory && device(fi) == device(d.info)
	c := &content{ctx: ctx, f: f, memory: memory, near: near, start: opts.Offset, pos: opts.Offset, end: opts.Offset + n}
	c.conn, _ = f.SyscallConn() // an error is nil, too
	return c
}

func (c *content) Read(b []byte) (int, error) {
	if c.pos >= c.end {
		c.release()
		return 0, io.EOF
	}
	b = b[:min(int64(len(b)), c.end-c.pos)]
	if len(b) == 0 {
		return 0, nil
	}
	if len(c.rest) == 0 {
		n, err := readNow(c.conn, b, c.pos, c.memory)
		if !errors.Is(err, errWait) {
			return c.read(n, err)
		}
		if errors.Is(err, errors.ErrUnsupported) {
			c.conn = nil
		}
		if c.ctx.Done() == nil {
			return c.read(c.f.ReadAt(b, c.pos))
		}
		if err := c.fetch(); err != nil {
			return 0, err
		}
	}
	n := copy(b, c.rest)
	c.rest = c.rest[n:]
	c.pos += int64(n)
	return n, nil
}

// read judges what was read at pos: less than the file had when it was opened is no content.
func (c *content) read(n int, err error) (int, error) {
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

// fetch waits for the storage.
func (c *content) fetch() error {
	c.release()
	f, at, want := c.f, c.pos, min(c.end-c.pos, pieceSize)
	type fetched struct {
		piece *[pieceSize]byte
		n     int
	}
	got, err := await(c.ctx, 0, func() (fetched, error) {
		p := pieces.Get().(*[pieceSize]byte)
		n, err := f.ReadAt(p[:want], at)
		return fetched{p, n}, err
	}, func(late fetched) { pieces.Put(late.piece) })
	if got.piece == nil {
		return err
	}
	c.piece = got.piece
	if got.n == 0 {
		_, err = c.read(0, err)
		return err
	}
	c.rest = got.piece[:got.n]
	return nil
}

func (c *content) release() {
	if c.piece != nil {
		pieces.Put(c.piece)
		c.piece, c.rest = nil, nil
	}
}

// Seek sets the position within the part.
func (c *content) Seek(offset int64, whence int) (int64, error) {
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
	c.pos, c.rest = offset, nil
	return offset - c.start, nil
}

// Close gives the file back. A storage that hangs is not waited for longer than the context of Get.
func (c *content) Close() error {
	if c.near && isNamed(c.conn) { // else closing it frees its blocks
		return c.f.Close()
	}
	_, err := await(c.ctx, patience, func() (struct{}, error) { return struct{}{}, c.f.Close() }, nil)
	if err != nil && err == c.ctx.Err() {
		return nil // it is closed when the storage goes on
	}
	return err
}
