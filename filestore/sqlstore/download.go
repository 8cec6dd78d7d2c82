package sqlstore

import (
	"context"
	"fmt"
	"io"
	"sync/atomic"

	"github.com/nines-go/nines/filestore"
	"github.com/nines-go/nines/filestore/internal/transfer"
)

// An openVersion is a version in chunks that Get has returned. The downloads of one filestore.File
// share it, so that many short ones renew the lease as one long one does.
type openVersion struct {
	ctx     context.Context
	db      database
	version string
	size    int64
	lease   atomic.Pointer[lease] // of that version, or of a longer one that has its content now
}

// open returns a reader for the bytes from start up to end.
func (v *openVersion) open(start, end int64) io.ReadCloser {
	return &download{openVersion: v, pos: start, end: end}
}

// readChunk returns chunk n, which may continue beyond the version's size.
func (v *openVersion) readChunk(n int64) ([]byte, error) {
	l := *v.lease.Load()
	c, err := v.findChunk(l.version, n)
	if err != nil {
		return nil, err
	}

	// Only a chunk of a longer version may have more bytes than this version needs.
	got := int64(len(c.content))
	want := min(chunkSize, v.size-n*chunkSize)
	tooLong := got > want && string(c.version) == v.version
	if got < want || tooLong {
		return nil, fmt.Errorf("%w: chunk %d has %d bytes", filestore.ErrCorrupt, n, got)
	}

	// The next chunk is looked for where this one was found, and that version's lease is renewed.
	l.version = c.version
	_ = l.renew(v.ctx, v.db) // A database that takes no writes can still serve the file.
	v.lease.Store(&l)
	return c.content, nil
}

// findChunk returns chunk n of version, or of a longer one if an append has deleted it.
func (v *openVersion) findChunk(version []byte, n int64) (chunk, error) {
	found, err := query(v.ctx, v.db, scanValue[[]byte],
		`SELECT content FROM nines_file_chunks WHERE version=? AND n=?`, version, n)
	if err != nil {
		return chunk{}, err
	}
	if len(found) > 0 {
		return chunk{version, found[0]}, nil
	}

	c, err := followLinks(v.ctx, v.db, version, n)
	if err == nil && c.content == nil { // A failover may have lost the append that it had followed.
		c, err = followLinks(v.ctx, v.db, []byte(v.version), n)
	}
	if err == nil && c.content == nil {
		err = fmt.Errorf("%w: this version of the file is no longer stored", filestore.ErrPrecondition)
	}
	return c, err
}

// A download reads a range of a file that is in chunks.
type download struct {
	*openVersion
	pos, end int64
	unread   []byte // the rest of the current chunk
}

func (d *download) Read(b []byte) (int, error) {
	if d.pos >= d.end {
		return 0, io.EOF
	}

	if len(d.unread) == 0 {
		content, err := d.readChunk(d.pos / chunkSize)
		if err != nil {
			return 0, transfer.NotEOF(err)
		}
		start := d.pos - d.pos%chunkSize
		d.unread = content[d.pos-start : min(chunkSize, d.end-start)]
	}

	n := copy(b, d.unread)
	d.unread = d.unread[n:]
	d.pos += int64(n)
	return n, nil
}

func (d *download) Snapshot() *transfer.Snapshot {
	return &transfer.Snapshot{Version: d.version, Size: d.size, Offset: d.pos, Open: d.open}
}

func (*download) Close() error { return nil }
