package sqlstore

import (
	"bytes"
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"strings"
	"time"

	"github.com/nines-go/nines/filestore"
)

func (d *driver) Stat(ctx context.Context, key string) (filestore.Object, error) {
	r, err := d.find(ctx, key, "NULL")
	return r.Object, err
}

func (d *driver) find(ctx context.Context, key, content string) (row, error) {
	rows, err := query(ctx, d.db, scanRow, selectRows+content+` FROM nines_files WHERE name=?`, []byte(key))
	switch {
	case err != nil:
		return row{}, err
	case len(rows) == 0:
		return row{}, fs.ErrNotExist
	}
	return rows[0], nil
}

// findHeld reads a row with its content. If the file is in chunks, it joins a hold.
func (d *driver) findHeld(ctx context.Context, key string) (r row, leaveHold func(), err error) {
	began := time.Now()
	if r, err = d.find(ctx, key, "content"); r.Size <= chunkSize {
		return r, nil, err
	}
	leaveHold = d.holder.join(ctx)
	if time.Since(began) > trimDelay/2 { // The hold may have come too late for that version.
		if r, err = d.find(ctx, key, "content"); r.Size <= chunkSize {
			leaveHold()
		}
	}
	return r, leaveHold, err
}

func (d *driver) Get(
	ctx context.Context, key string, opts *filestore.GetOptions,
) (io.ReadCloser, filestore.Object, error) {
	r, leaveHold, err := d.findHeld(ctx, key)
	if err != nil {
		return nil, filestore.Object{}, err
	}
	start, end := min(opts.Offset, r.Size), r.Size
	if opts.Length > 0 {
		end = start + min(opts.Length, end-start)
	}
	if r.Size > chunkSize {
		reading, unpin := context.WithCancel(ctx)
		var pin lease
		if !d.sweeper.keep {
			pin = newLease(r.Version + rand.Text()[:6])
			d.trimmer.reading.Store(reading, r.Version)
			context.AfterFunc(reading, func() { leaveHold(); d.trimmer.reading.Delete(reading) })
			d.spawn(func() { d.holder.pin(reading, pin, key, leaveHold) })
		}
		return &download{ctx, d.db, key, newLease(r.Version), pin, unpin, r.Size, start, end, nil}, r.Object, nil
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
	key            string
	lease, pin     lease
	unpin          func()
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
	_ = d.lease.renew(d.ctx, d.db) // A database that takes no writes can still serve the file.
	if d.pin.version != nil && time.Since(d.pin.renewed) >= renewInterval && !d.pin.extend(d.ctx, d.db) {
		_ = d.pin.create(d.ctx, d.db, d.key) // It has expired, or a failover has lost it.
	}
	n := d.pos / chunkSize
	found, err := query(d.ctx, d.db, scanValue[[]byte],
		`SELECT content FROM nines_file_chunks WHERE version=? AND n=?`, d.lease.version, n)
	switch start := n * chunkSize; {
	case err != nil:
		return err
	case len(found) == 0:
		return fmt.Errorf("%w: this version of the file is no longer stored", filestore.ErrPrecondition)
	case int64(len(found[0])) != min(chunkSize, d.size-start):
		return fmt.Errorf("%w: chunk %d has %d bytes", filestore.ErrCorrupt, n, len(found[0]))
	default:
		d.unread = found[0][d.pos-start : min(chunkSize, d.end-start)]
		if start+chunkSize >= d.end {
			d.unpin()
		}
		return nil
	}
}

func (d *download) Close() error { d.unpin(); return nil }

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
