package filestore

import (
	"cmp"
	"context"
	"errors"
	"io"
	"io/fs"
	"sync/atomic"

	"github.com/nines-go/nines/filestore/internal/transfer"
)

const (
	// After a Seek on a lazy file, Read requests firstWindow bytes, and each time windowGrowth times
	// as many. A short read then fetches little, and a long one takes few requests.
	firstWindow  = 64 << 10
	windowGrowth = 16
)

// File gives random access to one version of an object, for http.ServeContent and archive readers.
// Only ReadAt may be called concurrently.
type File struct {
	ctx    context.Context // from Open; the io interfaces take no context
	s      *Store
	o      Object
	r      *reader // the open download, which Read and all sections share, or nil
	pos    int64   // the offset of the next Read
	window int64   // the length that Read requests next, or 0 for the rest
	lazy   bool    // it was opened without a download
	closed bool
	ahead  *transfer.ReadAhead // serves ReadAt

	// snapshot keeps the opened version readable after the object is replaced or deleted. It comes
	// from the first download that had one, and is nil if the driver provides none.
	snapshot atomic.Pointer[transfer.Snapshot]
}

// Open opens an object and starts its download. ctx applies to all operations on the file. Reading
// it from the start returns the version that was opened, even if the object is replaced or deleted.
// With sqlstore and memstore, so does reading at any offset.
func (s *Store) Open(ctx context.Context, key string) (*File, error) {
	return s.open(ctx, key, false)
}

// OpenLazy is Open for a caller that needs only the attributes or parts of an object. From a
// storage on the network, such as S3, it fetches only the attributes, and each read requests what
// it needs. Any read, even the first, can therefore return ErrPrecondition if the object is
// replaced.
func (s *Store) OpenLazy(ctx context.Context, key string) (*File, error) {
	return s.open(ctx, key, s.isRemote())
}

// open implements Open and OpenLazy. If lazy is set, it starts no download.
func (s *Store) open(ctx context.Context, key string, lazy bool) (_ *File, err error) {
	f := &File{ctx: ctx, s: s, lazy: lazy}
	if lazy {
		f.o, err = s.Stat(ctx, key)
	} else {
		f.r, f.o, err = s.get(ctx, key, nil)
	}
	if err != nil {
		return nil, err
	}

	if f.o.Size < 0 {
		_ = f.Close()
		return nil, s.end("open", key, errors.New("the driver does not report its size"))
	}

	if f.r != nil {
		f.snapshot.Store(f.r.snapshot)
	}
	f.ahead = &transfer.ReadAhead{Size: f.o.Size, Fetch: f.fetch}
	return f, nil
}

// Object returns the attributes of the object.
func (f *File) Object() Object { return f.o }

// Stat describes the file. The Sys method of the result returns the Object.
func (f *File) Stat() (fs.FileInfo, error) { return info{f.o}, nil }

// Read implements io.Reader. It returns ErrPrecondition if the version that was opened is no
// longer available.
func (f *File) Read(b []byte) (int, error) {
	switch {
	case f.closed:
		return 0, fs.ErrClosed
	case f.pos >= f.o.Size:
		return 0, io.EOF
	case len(b) == 0:
		return 0, nil
	}

	if f.r == nil || !f.r.moveTo(f.pos) {
		length := f.window
		if length > 0 {
			length = max(length, int64(len(b)))
		}
		if err := f.prepare(f.pos, length); err != nil {
			return 0, err
		}

		// The next request is larger, up to about the size of the object.
		f.window = min(length, f.o.Size/windowGrowth+1) * windowGrowth
	}

	n, err := f.readOpen(b)
	f.pos += int64(n)
	return n, err
}

// readOpen reads from the open download, whose end need not be that of the object.
func (f *File) readOpen(b []byte) (int, error) {
	n, err := f.r.Read(b)
	if err == io.EOF && f.r.pos < f.r.end {
		return n, io.ErrUnexpectedEOF
	}
	if err == io.EOF && f.r.pos < f.o.Size {
		return n, nil
	}
	return n, err
}

// prepare makes the open download continue at offset. If that takes a request, it is for length
// bytes, or for the rest of the object if length is 0.
func (f *File) prepare(offset, length int64) (err error) {
	if f.closed {
		return fs.ErrClosed
	}
	if f.r != nil && f.r.moveTo(offset) {
		return nil
	}

	_ = f.release() // Nothing more is needed from that download.
	f.r, err = f.open(offset, length)
	return err
}

// release closes the open download, if any.
func (f *File) release() error {
	r := f.r
	f.r = nil
	if r == nil {
		return nil
	}
	return r.Close()
}

// open returns length bytes from offset, or the rest of the object if length is 0. It fails with
// ErrPrecondition if the object has been replaced or deleted, and the file has no snapshot.
func (f *File) open(offset, length int64) (*reader, error) {
	r, o, err := f.s.get(f.ctx, f.o.Key, &GetOptions{Offset: offset, Length: length})
	switch {
	case err == nil && o.Version == f.o.Version && o.Size == f.o.Size:
		f.snapshot.CompareAndSwap(nil, r.snapshot)
		return r, nil
	case err == nil:
		_ = r.Close() // It reads another version.
	case !errors.Is(err, fs.ErrNotExist):
		return nil, transfer.NotEOF(err)
	}

	snapshot := f.snapshot.Load()
	if snapshot == nil {
		return nil, changedError(f.o.Key)
	}

	end := f.o.Size
	if length > 0 {
		end = offset + min(length, end-offset)
	}
	return &reader{
		ctx:      f.ctx,
		driver:   f.s.driver,
		key:      f.o.Key,
		version:  f.o.Version,
		size:     f.o.Size,
		count:    &f.s.bytesOut,
		snapshot: snapshot,
		start:    offset,
		pos:      offset,
		end:      end,
		body:     snapshot.Open(offset, end),
	}, nil
}

// Section returns a reader for up to length bytes from offset. Unless a download is open at that
// offset, it requests exactly those bytes, at once, and returns ErrPrecondition if the version that
// was opened is no longer available. It does not change the offset of Read. Sections share one
// download, so read them one after another.
//
// From a directory on a local disk, io.Copy sends a section to a TCP connection with sendfile.
func (f *File) Section(offset, length int64) (io.Reader, error) {
	if offset < 0 || length < 0 {
		return nil, &fs.PathError{Op: "read", Path: f.o.Key, Err: fs.ErrInvalid}
	}

	s := &section{f: f, pos: offset, left: max(min(length, f.o.Size-offset), 0)}
	if s.left > 0 {
		if err := f.prepare(s.pos, s.left); err != nil {
			return nil, err
		}
	}
	return s, nil
}

// section is the result of File.Section.
type section struct {
	f         *File
	pos, left int64
}

func (s *section) Read(b []byte) (int, error) {
	if s.left == 0 {
		return 0, io.EOF
	}
	if err := s.f.prepare(s.pos, s.left); err != nil {
		return 0, err
	}
	n, err := s.f.readOpen(b[:min(int64(len(b)), s.left)])
	s.pos += int64(n)
	s.left -= int64(n)
	return n, err
}

func (s *section) WriteTo(w io.Writer) (written int64, err error) {
	for s.left > 0 {
		if err := s.f.prepare(s.pos, s.left); err != nil {
			return written, err
		}

		want := min(s.left, s.f.r.end-s.pos)
		n, err := s.f.r.writeTo(w, want)
		written += n
		s.pos += n
		s.left -= n
		if err != nil || n < want {
			return written, cmp.Or(err, io.ErrUnexpectedEOF)
		}
	}
	return written, nil
}

// Seek implements io.Seeker. It sends no request.
func (f *File) Seek(offset int64, whence int) (int64, error) {
	switch whence {
	case io.SeekCurrent:
		offset += f.pos
	case io.SeekEnd:
		offset += f.o.Size
	}

	if f.closed || offset < 0 {
		return 0, &fs.PathError{Op: "seek", Path: f.o.Key, Err: fs.ErrInvalid}
	}

	if offset != f.pos {
		f.pos = offset
		f.window = 0

		// A seek to the start is followed by one request for the whole object. At any other offset,
		// a lazy file begins with a small request; see firstWindow.
		if offset > 0 && f.lazy {
			f.window = firstWindow
		}
	}
	return offset, nil
}

// ReadAt implements io.ReaderAt. After the first few calls it reads ahead and caches up to 8 MiB,
// so that small reads do not each cost a request.
func (f *File) ReadAt(b []byte, offset int64) (int, error) {
	switch {
	case f.closed:
		return 0, fs.ErrClosed
	case offset < 0:
		return 0, &fs.PathError{Op: "read", Path: f.o.Key, Err: fs.ErrInvalid}
	case offset >= f.o.Size:
		return 0, io.EOF
	case len(b) == 0:
		return 0, nil
	case f.ctx.Err() != nil:
		return 0, f.ctx.Err()
	}
	return f.ahead.ReadAt(b, offset)
}

// fetch fills b from offset with one request.
func (f *File) fetch(b []byte, offset int64) error {
	r, err := f.open(offset, int64(len(b)))
	if err != nil {
		return err
	}
	defer r.Close()

	if _, err = io.ReadFull(r, b); err == io.EOF {
		err = io.ErrUnexpectedEOF
	}
	return err
}

// Close releases the file's connection and cache.
func (f *File) Close() error {
	if f.closed {
		return fs.ErrClosed
	}

	f.closed = true
	f.ahead = nil
	f.snapshot.Store(nil)
	return f.release()
}
