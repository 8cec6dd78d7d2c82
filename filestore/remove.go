package filestore

import (
	"context"
	"errors"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strings"
)

const (
	removeBatch    = 1000 // keys that RemovePrefix deletes between two listings
	removeAttempts = 3    // deletions of an object that stays in the listing
)

var errStillListed = errors.New("the storage lists it, but also reports that it does not exist: " +
	"check the storage and any proxy in front of it")

// RemovePrefix deletes every file below dir, including files that other programs stored under names
// that are not valid keys. dir is a directory: "ab" and "ab/" never touch "abc". It returns the
// number of files deleted. Objects that are put below dir during the call may be deleted or not.
//
// A file that cannot be deleted does not stop the call: it is reported in an *OmittedError, and so
// is a symbolic link to a folder or out of the store, which is left in place. Any other error
// means that the call stopped early, as it does when the storage is down or 10,000 files failed.
func (s *Store) RemovePrefix(ctx context.Context, dir string) (int, error) {
	dir = strings.TrimSuffix(dir, "/")
	if err := s.begin(ctx, "remove", dir); err != nil {
		return 0, err
	}
	r := removal{s: s, prefix: dir + "/", omitted: omissions{}}
	for {
		if err := r.nextBatch(ctx); err != nil {
			return r.removed, err
		}
		if len(r.batch) == 0 {
			return r.removed, r.omitted.err("remove", dir)
		}
		if err := r.deleteBatch(ctx); err != nil {
			return r.removed, err
		}
	}
}

// removal is the state of one RemovePrefix. Every batch is followed by another listing, which
// confirms the deletions and shows the keys that MinIO hid below a deleted object.
type removal struct {
	s       *Store
	prefix  string
	batch   map[string]*deletion
	omitted omissions
	removed int
}

type deletion struct {
	Object
	attempts int
	counted  bool // in removal.removed
}

// nextBatch replaces the batch with the files to delete next. Once a listing has reached its end,
// new objects are ignored, so that a busy writer cannot keep the call running.
func (r *removal) nextBatch(ctx context.Context) error {
	reachedEnd := r.batch != nil && len(r.batch) < removeBatch
	next := map[string]*deletion{}
	for o, err := range r.s.listAll(ctx, r.prefix, "") {
		if err != nil {
			if err := r.omitted.merge(err); err != nil {
				return err
			}
			break
		}
		d := r.batch[o.Key]
		survived := d != nil && d.Version == o.Version && d.Modified.Equal(o.Modified)
		if survived && d.counted {
			d.counted = false
			r.removed--
		}
		switch {
		case r.omitted[o.Key] != nil:
		case survived && d.attempts == removeAttempts:
			r.omitted[o.Key] = errStillListed
		case survived:
			next[o.Key] = d
		case !reachedEnd || r.isBelowBatch(o.Key):
			next[o.Key] = &deletion{Object: o}
		}
		if len(next) == removeBatch {
			break
		}
	}
	r.batch = next
	return nil
}

func (r *removal) isBelowBatch(key string) bool {
	for dir := path.Dir(key); len(dir) > len(r.prefix); dir = path.Dir(dir) {
		if r.batch[dir] != nil {
			return true
		}
	}
	return false
}

func (r *removal) deleteBatch(ctx context.Context) error {
	for _, key := range slices.Sorted(maps.Keys(r.batch)) {
		d := r.batch[key]
		d.attempts++
		err := r.s.beginListed(ctx, key)
		if err == nil {
			err = r.s.delete(ctx, key)
		}
		if err == nil {
			d.counted = true
			r.removed++
		} else if !errors.Is(err, fs.ErrNotExist) {
			if err := r.omitted.fail(ctx, r.s, key, err); err != nil {
				return err
			}
		}
	}
	return nil
}
