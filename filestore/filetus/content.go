package filetus

import (
	"context"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"sync"

	"github.com/nines-go/nines/filestore"
	"github.com/nines-go/nines/filestore/internal/transfer"
)

// content is an io.ReaderAt for a sequence of parts. It keeps the last part open, so that reading in
// order takes one request for each part. It is safe for concurrent use.
type content struct {
	ctx   context.Context
	store *filestore.Store
	parts []filestore.Object
	ends  []int64 // for each part, the offset after it

	mu   sync.Mutex
	open io.ReadCloser // or nil
	next int64         // the offset after the last read
	end  int64         // the offset at which open ends
	err  error         // the first failure, which ends all reading
}

func newContent(ctx context.Context, store *filestore.Store, parts []filestore.Object) *content {
	c := &content{ctx: ctx, store: store, parts: parts}
	for _, p := range parts {
		c.ends = append(c.ends, c.size()+p.Size)
	}
	return c
}

// size returns the total size of the parts.
func (c *content) size() int64 {
	if len(c.ends) == 0 {
		return 0
	}
	return c.ends[len(c.ends)-1]
}

func (c *content) ReadAt(b []byte, offset int64) (n int, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()

	for n < len(b) && c.err == nil {
		at := offset + int64(n)
		if at >= c.size() {
			return n, io.EOF
		}
		var m int
		m, c.err = c.readPart(b[n:], at)
		n += m
	}
	return n, c.err
}

// readPart fills b as far as the part at offset reaches. After a seek it requests only those bytes.
func (c *content) readPart(b []byte, offset int64) (n int, err error) {
	i, _ := slices.BinarySearch(c.ends, offset+1)
	part := c.parts[i]
	left := c.ends[i] - offset
	b = b[:min(int64(len(b)), left)]

	if c.open == nil || c.next != offset {
		c.closePart()
		opts := &filestore.GetOptions{Offset: part.Size - left, Length: left}
		if c.next != offset {
			opts.Length = int64(len(b))
		}
		if c.open, _, err = c.store.Get(c.ctx, part.Key, opts); err != nil {
			return 0, err
		}
		c.end = offset + opts.Length
	}

	if n, err = io.ReadFull(c.open, b); err != nil {
		return n, fmt.Errorf("filetus: read %q: %v", part.Key, err) // It must not look like io.EOF.
	}

	c.next = offset + int64(n)
	if c.next == c.end {
		c.closePart()
	}
	return n, nil
}

// cached returns a reader for a caller that may seek often.
func (c *content) cached() *io.SectionReader {
	ahead := &transfer.ReadAhead{
		Size: c.size(),
		Fetch: func(b []byte, offset int64) error {
			_, err := c.ReadAt(b, offset)
			return err
		},
	}
	return io.NewSectionReader(ahead, 0, c.size())
}

// closePart closes the open part, if any.
func (c *content) closePart() {
	if c.open != nil {
		_ = c.open.Close()
		c.open = nil
	}
}

// close ends all reading, and returns the error of a read that has failed.
func (c *content) close() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.closePart()
	err := c.err
	c.err = fs.ErrClosed
	return err
}
