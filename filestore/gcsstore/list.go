package gcsstore

import (
	"context"
	"iter"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"cloud.google.com/go/storage"
	"google.golang.org/api/iterator"

	"github.com/nines-go/nines/filestore"
)

// pageSize is the number of entries that one request lists. Tests lower it.
var pageSize = 1000

func (d *driver) List(ctx context.Context, prefix, delimiter string) iter.Seq2[filestore.Object, error] {
	return d.ListAfter(ctx, prefix, delimiter, "")
}

// ListAfter merges the objects and the folders of each page. Folders after a page's last object
// wait for the next page, because the emulator sends folders early and repeats them.
func (d *driver) ListAfter(ctx context.Context, prefix, delimiter, after string) iter.Seq2[filestore.Object, error] {
	query := &storage.Query{
		Prefix:      prefix,
		Delimiter:   delimiter,
		StartOffset: namePart(after),
		Projection:  storage.ProjectionNoACL,
	}
	return func(yield func(filestore.Object, error) bool) {
		pager := iterator.NewPager(d.bucket.Objects(ctx, query), pageSize, "")
		var held []filestore.Object
		for last, more := after, true; more; {
			var page []*storage.ObjectAttrs
			next, err := pager.NextPage(&page)
			if err != nil {
				yield(filestore.Object{}, translate(ctx, err))
				return
			}
			more = next != ""

			lastObject := ""
			for _, attrs := range page {
				lastObject = max(lastObject, attrs.Name)
				if attrs.Prefix != "" {
					held = append(held, filestore.Object{Key: attrs.Prefix})
				} else if attrs.Size > 0 || !strings.HasSuffix(attrs.Name, "/") { // not a folder's marker
					held = append(held, object(attrs))
				}
			}

			slices.SortFunc(held, func(a, b filestore.Object) int { return strings.Compare(a.Key, b.Key) })
			yieldAll := !more || lastObject == ""
			for ; len(held) > 0 && (yieldAll || held[0].Key <= lastObject); held = held[1:] {
				if held[0].Key > last && !yield(held[0], nil) {
					return
				}
				last = max(last, held[0].Key)
			}
		}
	}
}

// namePart returns the beginning of s that can be part of an object's name.
func namePart(s string) string {
	s = s[:min(len(s), filestore.MaxKey)]
	if i := strings.IndexFunc(s, func(r rune) bool { return r == utf8.RuneError || unicode.IsControl(r) }); i >= 0 {
		return s[:i]
	}
	return s
}
