package filestore

import (
	"context"
	"errors"
	"io"
	"iter"
)

// Wrap returns a store whose driver is wrap applied to the driver of s. Closing the result closes
// that driver, so close only one of the two stores. A wrapper keeps the optional methods of a
// driver by calling TryCopy and the other Try functions.
func Wrap(s *Store, wrap func(Driver) Driver) *Store {
	wrapped := New(wrap(s.driver))
	wrapped.location = s.location
	wrapped.parent = s
	return wrapped
}

// TryCopy calls d.Copy if d is a Copier, and returns errors.ErrUnsupported otherwise.
func TryCopy(ctx context.Context, d Driver, from, to string) (Object, error) {
	if c, ok := d.(Copier); ok {
		return c.Copy(ctx, from, to)
	}
	return Object{}, errors.ErrUnsupported
}

// TryAppend calls d.Append if d is an Appender, and returns errors.ErrUnsupported otherwise.
func TryAppend(ctx context.Context, d Driver, key string, r io.Reader, opts *AppendOptions) (Object, error) {
	if a, ok := d.(Appender); ok {
		return a.Append(ctx, key, r, opts)
	}
	return Object{}, errors.ErrUnsupported
}

// TrySign calls d.SignedURL if d is a Signer, and returns errors.ErrUnsupported otherwise.
func TrySign(ctx context.Context, d Driver, key string, opts *SignOptions) (string, error) {
	if s, ok := d.(Signer); ok {
		return s.SignedURL(ctx, key, opts)
	}
	return "", errors.ErrUnsupported
}

// TryRename calls d.Rename if d is a Renamer, and returns errors.ErrUnsupported otherwise.
func TryRename(ctx context.Context, d Driver, from, to string) error {
	if r, ok := d.(Renamer); ok {
		return r.Rename(ctx, from, to)
	}
	return errors.ErrUnsupported
}

// TryDeleteBatch calls d.DeleteBatch if d is a BatchDeleter, and returns errors.ErrUnsupported
// otherwise.
func TryDeleteBatch(ctx context.Context, d Driver, keys []string) (map[string]error, error) {
	if b, ok := d.(BatchDeleter); ok {
		return b.DeleteBatch(ctx, keys)
	}
	return nil, errors.ErrUnsupported
}

// TryListAfter calls d.ListAfter if d is an AfterLister and after is set, and d.List otherwise.
func TryListAfter(ctx context.Context, d Driver, prefix, delimiter, after string) iter.Seq2[Object, error] {
	if l, ok := d.(AfterLister); ok && after != "" {
		return l.ListAfter(ctx, prefix, delimiter, after)
	}
	return d.List(ctx, prefix, delimiter)
}

// TryPrune calls d.Prune if d is a Pruner, and does nothing otherwise.
func TryPrune(ctx context.Context, d Driver, dir string) error {
	if p, ok := d.(Pruner); ok {
		return p.Prune(ctx, dir)
	}
	return nil
}
