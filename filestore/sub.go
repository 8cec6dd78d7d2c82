package filestore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"strings"
)

// Sub returns a view of the objects below dir, with keys relative to dir. The view has its own
// store ID and probes. Closing it does not close s.
//
// No key leads out of a view. Views are only as distinct as the storage keeps their names: "A" and
// "a" are one view where case is ignored, `a\b` may be inside "a" without
// Capabilities.LiteralBackslash, and dirstore follows symbolic links that stay inside its
// directory.
func (s *Store) Sub(dir string) (*Store, error) {
	if s.closed.Load() {
		return nil, ErrClosed
	}
	if err := cmp.Or(CheckKey(dir), s.checkPrefix(dir+"/")); err != nil {
		return nil, fmt.Errorf("filestore: sub: %w", err)
	}

	view := New(&sub{d: s.driver, dir: dir + "/"})
	view.location = &location{s.location.driver, s.location.dir + dir + "/"}
	view.parent = s
	return view, nil
}

// sub is a driver whose keys are below a directory of another.
type sub struct {
	d   Driver
	dir string
}

// outer converts a key of the view to the key in the underlying driver. The view's own objects go
// below Reserved of that driver, so that they do not show in its listings.
func (s *sub) outer(key string) (string, error) {
	if rest, ok := strings.CutPrefix(key, Reserved); ok {
		return Reserved + "sub/" + s.dir + rest, nil
	}
	if len(s.dir)+len(key) > MaxKey {
		return "", fmt.Errorf("%w %q: with %s before it, it has more than %d bytes", ErrInvalidKey, shorten(key), s.dir, MaxKey)
	}
	return s.dir + key, nil
}

// inner converts the key of an object of the underlying driver to its key in the view.
func (s *sub) inner(o Object) Object {
	if rest, ok := strings.CutPrefix(o.Key, Reserved+"sub/"+s.dir); ok {
		o.Key = Reserved + rest
	} else {
		o.Key = strings.TrimPrefix(o.Key, s.dir)
	}
	return o
}

func (s *sub) Put(ctx context.Context, key string, r io.Reader, opts *PutOptions) (Object, error) {
	key, err := s.outer(key)
	if err != nil {
		return Object{}, err
	}
	o, err := s.d.Put(ctx, key, r, opts)
	return s.inner(o), err
}

func (s *sub) Get(ctx context.Context, key string, opts *GetOptions) (io.ReadCloser, Object, error) {
	key, err := s.outer(key)
	if err != nil {
		return nil, Object{}, err
	}
	r, o, err := s.d.Get(ctx, key, opts)
	return r, s.inner(o), err
}

func (s *sub) Stat(ctx context.Context, key string) (Object, error) {
	key, err := s.outer(key)
	if err != nil {
		return Object{}, err
	}
	o, err := s.d.Stat(ctx, key)
	return s.inner(o), err
}

func (s *sub) Delete(ctx context.Context, key string) error {
	key, err := s.outer(key)
	if err != nil {
		return err
	}
	return s.d.Delete(ctx, key)
}

func (s *sub) DeleteBatch(ctx context.Context, keys []string) (map[string]error, error) {
	outer := make([]string, len(keys))
	for i, key := range keys {
		outer[i] = s.dir + key
	}
	failed, err := TryDeleteBatch(ctx, s.d, outer)
	return s.innerNames(failed), err
}

// innerNames converts the names of failed files to those in the view.
func (s *sub) innerNames(outer map[string]error) map[string]error {
	inner := make(map[string]error, len(outer))
	for name, cause := range outer {
		inner[strings.TrimPrefix(name, s.dir)] = cause
	}
	return inner
}

func (s *sub) Prune(ctx context.Context, dir string) error { return TryPrune(ctx, s.d, s.dir+dir) }

func (s *sub) Rename(ctx context.Context, from, to string) error {
	to, err := s.outer(to)
	if err != nil {
		return err
	}
	return TryRename(ctx, s.d, s.dir+from, to)
}

func (s *sub) List(ctx context.Context, prefix, delimiter string) iter.Seq2[Object, error] {
	return s.ListAfter(ctx, prefix, delimiter, "")
}

func (s *sub) ListAfter(ctx context.Context, prefix, delimiter, after string) iter.Seq2[Object, error] {
	if after != "" {
		after = s.dir + after
	}

	return func(yield func(Object, error) bool) {
		prefix, err := s.outer(prefix)
		if err != nil {
			yield(Object{}, err)
			return
		}

		for o, err := range TryListAfter(ctx, s.d, prefix, delimiter, after) {
			if outer, ok := errors.AsType[*OmittedError](err); ok {
				err = &OmittedError{Files: s.innerNames(outer.Files)}
			}
			if !yield(s.inner(o), err) {
				return
			}
		}
	}
}

func (s *sub) Copy(ctx context.Context, from, to string) (Object, error) {
	from, err := s.outer(from)
	if err != nil {
		return Object{}, err
	}
	if to, err = s.outer(to); err != nil {
		return Object{}, err
	}
	o, err := TryCopy(ctx, s.d, from, to)
	return s.inner(o), err
}

func (s *sub) Append(ctx context.Context, key string, r io.Reader, opts *AppendOptions) (Object, error) {
	key, err := s.outer(key)
	if err != nil {
		return Object{}, err
	}
	o, err := TryAppend(ctx, s.d, key, r, opts)
	return s.inner(o), err
}

func (s *sub) SignedURL(ctx context.Context, key string, opts *SignOptions) (string, error) {
	key, err := s.outer(key)
	if err != nil {
		return "", err
	}
	return TrySign(ctx, s.d, key, opts)
}

func (s *sub) Capabilities() Capabilities { return s.d.Capabilities() }
func (s *sub) Close() error               { return nil }
