package filestore

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"sync"
)

// Move moves an object to another key. It renames the object if the driver can.
//
// Otherwise it copies the object, confirms that the copy exists, and then deletes from. It is not
// atomic: a crash or an error may leave both objects. If from is replaced during the copy, Move
// keeps it and returns ErrPrecondition. The object keeps its recorded checksum. A file that another
// program has changed does not replace an object: Move returns ErrCorrupt.
//
// The two keys may be names of one file, because the storage ignores case or a folder is a link.
// Where that is possible, Move keeps a spare copy named "moving-" plus a random ID in the folder of
// to until it is done. After a crash, or an error that names that copy, it may be the only one.
func (s *Store) Move(ctx context.Context, from, to string) error {
	if err := errors.Join(s.begin(ctx, "move", from), s.beginCreate(ctx, "move", to)); err != nil {
		return err
	}

	if from != to {
		if err := TryRename(ctx, s.driver, from, to); !errors.Is(err, errors.ErrUnsupported) {
			return s.end("move", from, err)
		}
	}

	src, err := s.statUncached(ctx, from)
	if err != nil || from == to {
		return s.end("move", from, err)
	}

	// If both keys name one file, deleting from would delete the copy too. They are known to be two
	// files if to is missing, or has another size or time.
	old, err := s.statUncached(ctx, to)
	distinct := errors.Is(err, fs.ErrNotExist) ||
		(err == nil && (old.Size != src.Size || !old.Modified.Equal(src.Modified)))
	if !distinct || foldKey(from) == foldKey(to) { // A cache may be stale for one of two spellings.
		return s.moveWithSpare(ctx, from, to, src, old)
	}

	if _, err := s.copyConfirmed(ctx, from, to, src, old); err != nil {
		return err
	}
	return ignoreMissing(s.Delete(ctx, from))
}

// ignoreMissing is for the deletion of an object that has just existed. If the response is lost, a
// driver repeats the request and then finds no object.
func ignoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// moveWithSpare is a Move that is correct even if deleting from also deletes to.
func (s *Store) moveWithSpare(ctx context.Context, from, to string, src, old Object) error {
	key := path.Join(path.Dir(to), "moving-"+newID())
	spare, err := s.copyConfirmed(ctx, from, key, src, Object{})
	if err == nil {
		_, err = s.copyConfirmed(ctx, key, to, spare, old)
	}

	// finish deletes from, and then copies the spare once more, in case that has deleted to as
	// well.
	finish := func(ctx context.Context, err error) error {
		if err != nil {
			_ = s.Delete(ctx, key) // It may not exist, and from is intact.
			return err
		}
		deleteErr := s.Delete(ctx, from) // It may have taken effect even if it failed.
		if _, err := s.copyConfirmed(ctx, key, to, spare, Object{}); err != nil {
			return fmt.Errorf("filestore: move %q: the content is kept as %q: %w", from, key, err)
		}
		return errors.Join(ignoreMissing(deleteErr), ignoreMissing(s.Delete(ctx, key)))
	}

	// Cancellation must not leave the content under the spare key, so these steps outlive ctx.
	done := make(chan error, 1)
	var wg sync.WaitGroup
	wg.Go(func() { done <- finish(context.WithoutCancel(ctx), err) })
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return s.end("move", from, ctx.Err())
	}
}

// copyConfirmed copies an object and checks that the source can now be deleted without loss. src
// and old are what from and to held before. It returns what to holds now, which may already be the
// work of another writer.
func (s *Store) copyConfirmed(ctx context.Context, from, to string, src, old Object) (Object, error) {
	copied, err := s.Copy(ctx, from, to)
	if err != nil {
		return Object{}, err
	}

	now, err := s.statUncached(ctx, from)
	if err == nil && now.Version != src.Version {
		err = fmt.Errorf("%w: it was replaced during the copy and is kept", ErrPrecondition)
	}
	if err != nil {
		return Object{}, s.end("move", from, err)
	}

	// If the object at to differs from the source, that is accepted only if it is neither the old
	// object nor the result of this copy. Another writer has then replaced the copy.
	dst, err := s.statUncached(ctx, to)
	differs := dst.Size != src.Size ||
		(dst.SHA256 != nil && src.SHA256 != nil && !bytes.Equal(dst.SHA256, src.SHA256))
	overwritten := dst.Version != old.Version && dst.Version != copied.Version
	if errors.Is(err, fs.ErrNotExist) || (err == nil && differs && !overwritten) {
		err = fmt.Errorf("it is kept, because the copy that the storage confirmed is not at %q", to)
	}
	return dst, s.end("move", from, err)
}

// statUncached is Stat without the attribute cache of a network file system, which only opening a
// file bypasses. An object store has no such cache, and opening a file there starts a download.
func (s *Store) statUncached(ctx context.Context, key string) (Object, error) {
	if s.isRemote() || s.driver.Capabilities().Copy {
		return s.driver.Stat(ctx, key)
	}
	r, o, err := s.driver.Get(ctx, key, &GetOptions{Length: 1})
	if err != nil {
		return Object{}, err
	}
	return o, r.Close()
}
