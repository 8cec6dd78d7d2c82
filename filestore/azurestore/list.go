package azurestore

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"slices"
	"strings"

	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/container"

	"github.com/nines-go/nines/filestore"
)

// pageSize is the number of entries that one request lists. Tests lower it.
var pageSize int32 = 1000

// List restores the order of keys, which differs from Azure's order of names. It holds an entry
// back until no later page can have a smaller key.
func (d *driver) List(ctx context.Context, prefix, delimiter string) iter.Seq2[filestore.Object, error] {
	return func(yield func(filestore.Object, error) bool) {
		var held []filestore.Object
		var lowerBound string // no later page has a smaller key
		omitted := map[string]error{}

		for token, more := (*string)(nil), true; more; {
			page, _, next, err := d.page(ctx, blobPrefix(prefix), delimiter, token)
			if err != nil {
				yield(filestore.Object{}, translate(ctx, err))
				return
			}
			token = next
			more = value(next) != ""

			for _, o := range page {
				name := o.Key
				o.Key = keyOf(name)
				lowerBound = max(lowerBound, orderedPart(name))
				switch {
				case !strings.HasPrefix(o.Key, prefix):
				case blobName(o.Key) != name:
					omitted[o.Key] = fmt.Errorf("%w: no key has this blob name: rename the blob",
						filestore.ErrInvalidKey)
				default:
					held = append(held, o)
				}
			}

			slices.SortFunc(held, func(a, b filestore.Object) int { return strings.Compare(a.Key, b.Key) })
			held = slices.CompactFunc(held, func(a, b filestore.Object) bool { return a.Key == b.Key })
			for ; len(held) > 0 && (!more || held[0].Key < lowerBound); held = held[1:] {
				if !yield(held[0], nil) {
					return
				}
			}
		}

		if len(omitted) > 0 {
			yield(filestore.Object{}, &filestore.OmittedError{Files: omitted})
		}
	}
}

// orderedPart cuts name before the first character that UTF-16 and UTF-8 sort differently, so the
// listing is right whichever the server uses.
func orderedPart(name string) string {
	if i := strings.IndexFunc(name, func(r rune) bool { return r >= 0xE000 }); i >= 0 {
		return name[:i]
	}
	return name
}

// page makes one request. The Key of each entry is a blob name, and so are the folders' markers.
func (d *driver) page(ctx context.Context, prefix, delimiter string, token *string) (page []filestore.Object, markers []string, next *string, _ error) {
	var blobs []*container.BlobItem
	include := container.ListBlobsInclude{Metadata: true}
	if delimiter == "" {
		r, err := d.container.NewListBlobsFlatPager(&container.ListBlobsFlatOptions{
			Prefix:     &prefix,
			Marker:     token,
			MaxResults: &pageSize,
			Include:    include,
		}).NextPage(ctx)
		if err != nil {
			return nil, nil, nil, err
		}
		blobs = value(r.Segment).BlobItems
		next = r.NextMarker
	} else {
		r, err := d.container.NewListBlobsHierarchyPager(delimiter, &container.ListBlobsHierarchyOptions{
			Prefix:     &prefix,
			Marker:     token,
			MaxResults: &pageSize,
			Include:    include,
		}).NextPage(ctx)
		if err != nil {
			return nil, nil, nil, err
		}
		blobs = value(r.Segment).BlobItems
		next = r.NextMarker
		for _, folder := range value(r.Segment).BlobPrefixes {
			page = append(page, filestore.Object{Key: value(folder.Name)})
		}
	}

	for _, b := range blobs {
		if o, putID := object(value(b.Name), b.Metadata, new(value(b.Properties))); isMarker(o, putID) {
			markers = append(markers, o.Key)
		} else {
			page = append(page, o)
		}
	}
	return page, markers, next, nil
}

// isMarker reports whether a blob stands for a folder. BlobFuse, Hadoop and Data Lake accounts give
// such a blob the folder's name and a flag. Other tools end its name with a slash.
func isMarker(o filestore.Object, putID string) bool {
	return o.Size == 0 && putID == "" &&
		(strings.HasSuffix(o.Key, "/") || strings.EqualFold(o.Metadata["hdi_isfolder"], "true"))
}

// Prune deletes the markers of dir and of the folders below it, unless a file has appeared there.
func (d *driver) Prune(ctx context.Context, dir string) error {
	var all []string
	if o, putID, _ := d.stat(ctx, dir); isMarker(o, putID) {
		all = append(all, blobName(dir))
	}

	for token, more := (*string)(nil), true; more; {
		files, markers, next, err := d.page(ctx, blobName(dir+"/"), "", token)
		if err != nil || len(files) > 0 {
			return translate(ctx, err)
		}
		all = append(all, markers...)
		token = next
		more = value(next) != ""
	}

	for _, name := range slices.Backward(all) {
		_, err := d.container.NewBlobClient(name).Delete(ctx, nil)
		if err = translate(ctx, err); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("folder marker %q: %w", name, err)
		}
	}
	return nil
}
