package sqlstore

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"strings"

	"github.com/nines-go/nines/filestore"
)

func (d *driver) Stat(ctx context.Context, key string) (filestore.Object, error) {
	r, err := d.db.find(ctx, key, "NULL")
	return r.Object, err
}

func (db database) find(ctx context.Context, key, content string) (row, error) {
	rows, err := query(ctx, db, scanRow, selectRows+content+` FROM nines_files WHERE name=?`, []byte(key))
	switch {
	case err != nil:
		return row{}, err
	case len(rows) == 0:
		return row{}, fs.ErrNotExist
	}
	return rows[0], nil
}

func (d *driver) Get(
	ctx context.Context, key string, opts *filestore.GetOptions,
) (io.ReadCloser, filestore.Object, error) {
	r, err := d.db.find(ctx, key, "content")
	if err != nil {
		return nil, filestore.Object{}, err
	}
	start, end := min(opts.Offset, r.Size), r.Size
	if opts.Length > 0 {
		end = start + min(opts.Length, end-start)
	}
	if r.Size > chunkSize {
		body := &download{
			ctx: ctx, db: d.db, version: r.Version, lease: newLease(r.Version),
			size: r.Size, pos: start, end: end,
		}
		return io.NopCloser(body), r.Object, nil
	}
	if int64(len(r.content)) != r.Size {
		return nil, filestore.Object{}, fmt.Errorf("%w: the row has %d of %d bytes",
			filestore.ErrCorrupt, len(r.content), r.Size)
	}
	return io.NopCloser(bytes.NewReader(r.content[start:end])), r.Object, nil
}

// A download reads a range of a file that is in chunks.
type download struct {
	ctx            context.Context
	db             database
	version        string // that Get returned
	lease          lease  // of that version, or of a longer one that has its content now
	size, pos, end int64
	unread         []byte // the rest of the current chunk
}

func (d *download) Read(b []byte) (int, error) {
	if d.pos >= d.end {
		return 0, io.EOF
	}
	if len(d.unread) == 0 {
		if err := d.fetch(); err != nil {
			return 0, err
		}
	}
	n := copy(b, d.unread)
	d.unread, d.pos = d.unread[n:], d.pos+int64(n)
	return n, nil
}

func (d *download) fetch() error {
	n := d.pos / chunkSize
	content, err := d.readChunk(n)
	if err != nil {
		return err
	}
	start := n * chunkSize
	got, want := int64(len(content)), min(chunkSize, d.size-start)
	if got < want || got > want && string(d.lease.version) == d.version {
		return fmt.Errorf("%w: chunk %d has %d bytes", filestore.ErrCorrupt, n, got)
	}
	d.unread = content[d.pos-start : min(chunkSize, d.end-start)]
	_ = d.lease.renew(d.ctx, d.db) // A database that takes no writes can still serve the file.
	return nil
}

// readChunk returns chunk n. If an append has deleted it, the download moves to the longer version.
func (d *download) readChunk(n int64) ([]byte, error) {
	found, err := query(d.ctx, d.db, scanValue[[]byte],
		`SELECT content FROM nines_file_chunks WHERE version=? AND n=?`, d.lease.version, n)
	if err != nil {
		return nil, err
	}
	if len(found) > 0 {
		return found[0], nil
	}
	c, err := followLinks(d.ctx, d.db, d.lease.version, n)
	if err == nil && c.content == nil { // A failover may have lost the append that it had followed.
		c, err = followLinks(d.ctx, d.db, []byte(d.version), n)
	}
	if err != nil {
		return nil, err
	}
	if c.content == nil {
		return nil, fmt.Errorf("%w: this version of the file is no longer stored", filestore.ErrPrecondition)
	}
	d.lease.version = c.version
	return c.content, nil
}

func (d *driver) List(ctx context.Context, prefix, delimiter string) iter.Seq2[filestore.Object, error] {
	return d.ListAfter(ctx, prefix, delimiter, "")
}

// ListAfter reads one page at a time, so the caller may use the database between two objects.
func (d *driver) ListAfter(
	ctx context.Context, prefix, delimiter, after string,
) iter.Seq2[filestore.Object, error] {
	const pageSize = 256
	// beyond follows all names that start with a prefix.
	beyond := func(prefix string) string { return prefix + strings.Repeat("\xff", filestore.MaxKey) }
	return func(yield func(filestore.Object, error) bool) {
		for from := max(prefix, after+"\x00"); ; {
			page, err := query(ctx, d.db, scanRow,
				selectRows+`NULL FROM nines_files WHERE name>=? AND name<=? ORDER BY name LIMIT ?`,
				[]byte(from), []byte(beyond(prefix)), pageSize)
			if err != nil {
				yield(filestore.Object{}, err)
				return
			}
			for _, r := range page {
				if r.Key < from {
					continue // Its folder has been yielded.
				}
				from = r.Key + "\x00"
				if i := strings.Index(r.Key[len(prefix):], "/"); i >= 0 && delimiter != "" {
					r.Object = filestore.Object{Key: r.Key[:len(prefix)+i+1]}
					from = beyond(r.Key)
				}
				if !yield(r.Object, nil) {
					return
				}
			}
			if len(page) < pageSize {
				return
			}
		}
	}
}
