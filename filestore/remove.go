package filestore

import (
	"context"
	"errors"
	"io/fs"
	"path"
	"strings"
)

const (
	removeBatch    = 1000 // keys that RemovePrefix deletes at once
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
	if err := s.beginWrite(ctx, "remove", dir); err != nil {
		return 0, err
	}

	r := removal{s: s, prefix: dir + "/", omitted: omissions{}}
	for {
		if err := r.pass(ctx); err != nil {
			return r.removed, err
		}
		if len(r.tried) == 0 {
			break
		}
	}

	if len(r.omitted) > 0 {
		return r.removed, r.omitted.err("remove", dir)
	}
	return r.removed, s.end("remove", dir, TryPrune(ctx, s.driver, dir))
}

// removal is the state of one RemovePrefix. The first pass normally deletes everything. The next
// one confirms that, and finds the keys that a server hid below a deleted object.
type removal struct {
	s       *Store
	prefix  string
	tried   map[string]*deletion // the first maxFailures deletions of the latest pass
	omitted omissions
	removed int
}

// deletion is one version of an object that RemovePrefix tries to delete.
type deletion struct {
	Object
	attempts int
	counted  bool // in removal.removed
}

// pass lists the folder once and deletes in batches as it goes. After a pass of less than one
// batch, new objects are ignored, so that a busy writer cannot keep the call running.
func (r *removal) pass(ctx context.Context) error {
	previous := r.tried
	takeNew := previous == nil || len(previous) >= removeBatch
	r.tried = map[string]*deletion{}
	var batch []*deletion

	for o, err := range r.s.List(ctx, r.prefix, "") {
		if err != nil {
			if err := r.omitted.merge(err); err != nil {
				return err
			}
			break
		}

		// An object that has been put again since the previous pass starts afresh. One that is
		// listed unchanged was not deleted, whatever the storage responded, so it no longer counts.
		d := previous[o.Key]
		if d == nil || d.Version != o.Version || !d.Modified.Equal(o.Modified) {
			d = &deletion{Object: o}
		}
		if d.counted {
			d.counted = false
			r.removed--
		}

		switch {
		case r.omitted[o.Key] != nil:
		case d.attempts == removeAttempts:
			err = r.omitted.fail(ctx, r.s, o.Key, errStillListed)
		case d.attempts > 0 || takeNew || isBelow(previous, o.Key):
			batch = append(batch, d)
			if len(batch) == removeBatch {
				err = r.delete(ctx, batch)
				batch = nil
			}
		}

		if err != nil {
			return err
		}
	}
	return r.delete(ctx, batch)
}

// isBelow reports whether one of the folders of key has the name of a deleted object. The server
// may have hidden key until then; see Capabilities.HidesKeys.
func isBelow(deleted map[string]*deletion, key string) bool {
	for dir := path.Dir(key); dir != "."; dir = path.Dir(dir) {
		if deleted[dir] != nil {
			return true
		}
	}
	return false
}

// delete deletes a batch, with one call if the driver can, and records the result for each object.
func (r *removal) delete(ctx context.Context, batch []*deletion) error {
	if len(batch) == 0 {
		return nil
	}

	keys := make([]string, len(batch))
	for i, d := range batch {
		keys[i] = d.Key
	}

	failed, err := TryDeleteBatch(ctx, r.s.driver, keys)
	oneByOne := errors.Is(err, errors.ErrUnsupported)
	if err != nil && !oneByOne {
		return r.s.end("remove", strings.TrimSuffix(r.prefix, "/"), err)
	}

	for _, d := range batch {
		d.attempts++
		if len(r.tried) < maxFailures {
			r.tried[d.Key] = d
		}

		if oneByOne {
			err = r.s.Delete(ctx, d.Key)
		} else {
			r.s.deletes.Add(1)
			err = r.s.end("delete", d.Key, failed[d.Key])
		}

		if err == nil {
			d.counted = true
			r.removed++
		} else if !errors.Is(err, fs.ErrNotExist) {
			if err := r.omitted.fail(ctx, r.s, d.Key, err); err != nil {
				return err
			}
		}
	}
	return nil
}
