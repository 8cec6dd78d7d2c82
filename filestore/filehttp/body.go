package filehttp

import (
	"errors"
	"io"
	"io/fs"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"syscall"

	"github.com/nines-go/nines/filestore"
)

// span is a range of an object.
type span struct{ start, length int64 }

// parseSpans returns the satisfiable ranges of a Range header. ServeContent decides what is sent;
// the result only determines how much to request from the storage.
func parseSpans(header string, size int64) (spans []span) {
	for spec := range strings.SplitSeq(strings.TrimPrefix(header, "bytes="), ",") {
		first, last, _ := strings.Cut(spec, "-")
		start, startErr := strconv.ParseInt(strings.TrimSpace(first), 10, 64)
		end, endErr := strconv.ParseInt(strings.TrimSpace(last), 10, 64)

		switch {
		case startErr != nil && endErr == nil && end >= 0: // the last bytes
			start, end = max(size-end, 0), size-1
		case startErr != nil:
			continue
		case endErr != nil || end >= size:
			end = size - 1
		}
		if start <= end {
			spans = append(spans, span{start, end - start + 1})
		}
	}
	return spans
}

// body is the content that ServeContent reads. It opens one section of the file for each span.
type body struct {
	size int64

	mu      sync.Mutex      // ServeContent reads multiple ranges in a goroutine that can outlive it.
	file    *filestore.File // nil after stop
	spans   []span          // those that have not been opened yet
	section io.Reader       // the bytes from pos to end
	pos     int64
	end     int64
	err     error // the last failure of the storage
}

// Seek sends no request. Moving to another offset ends the open section.
func (b *body) Seek(offset int64, whence int) (int64, error) {
	b.mu.Lock()
	defer b.mu.Unlock()

	switch whence {
	case io.SeekCurrent:
		offset += b.pos
	case io.SeekEnd:
		offset += b.size
	}

	if offset != b.pos {
		b.pos = offset
		b.end = offset
	}
	return offset, nil
}

// openLocked opens the next span, or the rest of the file, unless a section has bytes at pos.
func (b *body) openLocked() error {
	if b.file == nil {
		return fs.ErrClosed
	}
	if b.pos < b.end {
		return nil
	}

	length := b.size - b.pos
	if len(b.spans) > 0 && b.spans[0].start == b.pos {
		length = b.spans[0].length
		b.spans = b.spans[1:]
	}

	b.section, b.err = b.file.Section(b.pos, length)
	if b.err == nil {
		b.end = b.pos + length
	}
	return b.err
}

// begin opens the first section of a response with the given status.
func (b *body) begin(status int) error {
	b.mu.Lock()
	defer b.mu.Unlock()

	if status == http.StatusOK { // ServeContent has ignored the ranges.
		b.spans = nil
	} else if len(b.spans) > 1 { // ServeContent has not yet sought the first of several ranges.
		b.pos = b.spans[0].start
		b.end = 0
	}
	return b.openLocked()
}

func (b *body) Read(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()

	if b.pos >= b.size {
		return 0, io.EOF
	}
	if err := b.openLocked(); err != nil {
		return 0, err
	}

	var n int
	n, b.err = io.ReadFull(b.section, p[:min(int64(len(p)), b.end-b.pos)])
	b.pos += int64(n)
	return n, b.err
}

// sendSection copies the open section to w if it has n bytes, and reports whether it has.
func (b *body) sendSection(w io.Writer, n int64) (written int64, ok bool) {
	b.mu.Lock()
	defer b.mu.Unlock()

	if n == 0 || n != b.end-b.pos {
		return 0, false
	}

	to := &clientWriter{w: w}
	written, err := io.Copy(to, b.section)
	b.pos += written
	if err == nil && written < n {
		err = io.ErrUnexpectedEOF
	}

	if !to.failed {
		b.err = err
	}
	return written, true
}

// stop ends the use of the file and returns the last failure of the storage.
func (b *body) stop() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.file = nil
	return b.err
}

// clientWriter is a writer that notes its own failure, which is no failure of the storage.
type clientWriter struct {
	w      io.Writer
	failed bool
}

func (c *clientWriter) Write(b []byte) (int, error) {
	n, err := c.w.Write(b)
	c.failed = err != nil
	return n, err
}

// ReadFrom passes a local file on, for sendfile.
func (c *clientWriter) ReadFrom(r io.Reader) (int64, error) {
	n, err := io.Copy(c.w, r)
	c.failed = err != nil && !errors.Is(err, syscall.EIO)
	return n, err
}

// response is the ResponseWriter that ServeContent writes to. It sends the header only after the
// storage has begun to deliver the body.
type response struct {
	http.ResponseWriter
	body     *body
	encoding string
	head     bool
	withheld bool // The storage has failed, and nothing has been written.
}

// WriteHeader adds Content-Encoding at the last moment. If ServeContent saw that header, it would
// omit Content-Length, and clients could not detect a truncated body.
func (w *response) WriteHeader(status int) {
	if status == http.StatusOK || status == http.StatusPartialContent {
		w.withheld = !w.head && w.body.begin(status) != nil
		if w.withheld {
			return
		}
		if w.encoding != "" {
			w.Header().Set("Content-Encoding", w.encoding)
		}
	}
	w.ResponseWriter.WriteHeader(status)
}

func (w *response) Write(b []byte) (int, error) {
	if w.withheld {
		return 0, io.ErrClosedPipe
	}
	return w.ResponseWriter.Write(b)
}

// ReadFrom recognizes the copy of the whole object or of a single range, and lets the section write
// itself.
func (w *response) ReadFrom(r io.Reader) (int64, error) {
	if w.withheld {
		return 0, io.ErrClosedPipe
	}
	if limited, ok := r.(*io.LimitedReader); ok && limited.R == w.body {
		if n, ok := w.body.sendSection(w.ResponseWriter, limited.N); ok {
			limited.N -= n
			return n, nil
		}
	}
	return io.Copy(w.ResponseWriter, r)
}
