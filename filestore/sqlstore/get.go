package sqlstore

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"strings"

	"github.com/nines-go/nines/filestore"
	"github.com/nines-go/nines/filestore/internal/transfer"
)

func (d *driver) Stat(ctx context.Context, key string) (filestore.Object, error) {
	r, err := d.db.find(ctx, key, "NULL")
	return r.Object, err
}

// find returns the row of key, or fs.ErrNotExist. content is the SQL expression for row.content:
// "content", or "NULL" to leave it out.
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
	opts = cmp.Or(opts, &filestore.GetOptions{})

	r, err := d.db.find(ctx, key, "content")
	if err != nil {
		return nil, filestore.Object{}, err
	}

	start, end := min(opts.Offset, r.Size), r.Size
	if opts.Length > 0 {
		end = start + min(opts.Length, end-start)
	}

	if r.Size > chunkSize {
		v := &openVersion{ctx: ctx, db: d.db, version: r.Version, size: r.Size}
		v.lease.Store(new(newLease(r.Version)))
		return v.open(start, end), r.Object, nil
	}

	if int64(len(r.content)) != r.Size {
		return nil, filestore.Object{}, fmt.Errorf("%w: the row has %d of %d bytes",
			filestore.ErrCorrupt, len(r.content), r.Size)
	}
	return transfer.FromMemory(r.Version, r.content, start, end), r.Object, nil
}

func (d *driver) List(ctx context.Context, prefix, delimiter string) iter.Seq2[filestore.Object, error] {
	return d.ListAfter(ctx, prefix, delimiter, "")
}

// ListAfter reads one page at a time, so the caller may use the database between two objects.
func (d *driver) ListAfter(
	ctx context.Context, prefix, delimiter, after string,
) iter.Seq2[filestore.Object, error] {
	// A large page follows one whose entries have at most smallFolder rows on average. Otherwise most
	// of it might lie in one folder.
	const smallPage, largePage, smallFolder = 256, 2048, 32
	// beyond follows all names that start with a prefix.
	beyond := func(prefix string) string { return prefix + strings.Repeat("\xff", filestore.MaxKey) }

	return func(yield func(filestore.Object, error) bool) {
		for from, pageSize := max(prefix, after+"\x00"), smallPage; ; {
			page, err := query(ctx, d.db, scanRow,
				selectRows+`NULL FROM nines_files WHERE name>=? AND name<=? ORDER BY name LIMIT ?`,
				[]byte(from), []byte(beyond(prefix)), pageSize)
			if err != nil {
				yield(filestore.Object{}, err)
				return
			}

			entries := 0
			for _, r := range page {
				if r.Key < from {
					continue // Its folder has been yielded.
				}

				// Appending a NUL byte gives the first name that sorts after a key.
				from = r.Key + "\x00"
				if i := strings.Index(r.Key[len(prefix):], "/"); i >= 0 && delimiter != "" {
					r.Object = filestore.Object{Key: r.Key[:len(prefix)+i+1]}
					from = beyond(r.Key)
				}
				if !yield(r.Object, nil) {
					return
				}
				entries++
			}

			if len(page) < pageSize {
				return
			}
			pageSize = smallPage
			if len(page) <= entries*smallFolder {
				pageSize = largePage
			}
		}
	}
}
