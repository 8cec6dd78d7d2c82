package filestoretest

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/filestore"
)

// multipart runs in a view of an observed store, so it also covers those wrappers.
func multipart(t *testing.T, whole *filestore.Store) {
	ctx := t.Context()
	limits := whole.PartLimits()
	s, err := filestore.Observe(whole, func(filestore.Operation) {}).Sub("view")
	require.NoError(t, err)
	require.Equal(t, limits, s.PartLimits())

	var parts []filestore.Object
	var content []byte
	for i, size := range []int64{max(limits.MinPart, 2), max(limits.MinPart, 2), 1} {
		b := bytes.Repeat([]byte{'a' + byte(i)}, int(size))
		o, err := s.WriteFile(ctx, fmt.Sprint("parts/ä +%", 9-i), b, &filestore.PutOptions{ContentType: "a/part"})
		require.NoError(t, err)
		parts = append(parts, o)
		content = append(content, b...)
	}
	old := put(t, s, "file", "old")

	if limits.MaxParts == 0 {
		_, err := s.JoinParts(ctx, "file", parts, nil, nil)
		require.ErrorIs(t, err, errors.ErrUnsupported)
	} else {
		failedJoins(t, s, parts)
		require.Equal(t, "old", get(t, s, "file"))
		joins(t, s, parts, content, old)
	}

	require.ErrorIs(t, s.RemoveParts(ctx, "parts"), filestore.ErrInvalidKey)
	require.NoError(t, s.RemoveParts(ctx, "parts/"))
	var left []string
	for o, err := range whole.List(ctx, "", "") {
		require.NoError(t, err)
		left = append(left, o.Key)
	}
	require.Equal(t, []string{"view/file"}, left)
}

// failedJoins checks the errors of joins that must store nothing.
func failedJoins(t *testing.T, s *filestore.Store, parts []filestore.Object) {
	ctx := t.Context()
	last := parts[2:]
	join := func(opts *filestore.PutOptions, parts ...filestore.Object) error {
		_, err := s.JoinParts(ctx, "file", parts, opts, nil)
		return err
	}

	require.ErrorIs(t, join(nil), errors.ErrUnsupported)
	require.ErrorIs(t, join(nil, parts[2], parts[0]), errors.ErrUnsupported)
	require.ErrorIs(t, join(&filestore.PutOptions{Size: 1}, parts...), filestore.ErrCorrupt)
	require.ErrorIs(t, join(nil, filestore.Object{Key: "../x", Size: 1, Version: "1"}), filestore.ErrInvalidKey)

	changed := put(t, s, "parts/changed", "1")
	put(t, s, changed.Key, "2")
	require.ErrorIs(t, join(nil, changed), filestore.ErrCorrupt)
	require.NoError(t, s.Delete(ctx, changed.Key))
	require.ErrorIs(t, join(nil, changed), fs.ErrNotExist)

	if err := join(&filestore.PutOptions{IfAbsent: true}, last...); !errors.Is(err, errors.ErrUnsupported) {
		require.ErrorIs(t, err, fs.ErrExist)
	}
	if err := join(&filestore.PutOptions{IfMatch: changed.Version}, last...); !errors.Is(err, errors.ErrUnsupported) {
		require.ErrorIs(t, err, filestore.ErrPrecondition)
	}

	refusal := errors.New("refused")
	_, err := s.JoinParts(ctx, "file", last, nil, func() error { return refusal })
	require.ErrorIs(t, err, refusal)
}

// joins checks the content and attributes of a joined object, and when beforeCommit is called.
func joins(t *testing.T, s *filestore.Store, parts []filestore.Object, content []byte, old filestore.Object) {
	ctx := t.Context()
	sum := sha256.Sum256(content)
	calls := 0
	opts := &filestore.PutOptions{SHA256: sum[:], ContentType: "a/b", Metadata: map[string]string{"by": "änn"}}
	if s.Capabilities().Headers {
		opts.Filename = "報告書.pdf"
	}
	joined, err := s.JoinParts(ctx, "file", parts, opts, func() error {
		calls++
		require.Equal(t, "old", get(t, s, "file"))
		return nil
	})

	require.NoError(t, err)
	require.Equal(t, 1, calls)
	require.True(t, string(content) == get(t, s, "file"), "the content differs")
	o, err := s.Stat(ctx, "file")
	require.NoError(t, err)
	require.NotEqual(t, old.Version, o.Version)
	require.Equal(t, []any{o.Key, o.Size, o.Version}, []any{joined.Key, joined.Size, joined.Version})
	require.Equal(t, []any{opts.SHA256, opts.ContentType, opts.Metadata}, []any{o.SHA256, o.ContentType, o.Metadata})
	if opts.Filename != "" {
		require.Equal(t, opts.Filename, o.Filename())
	}

	// The parts are kept, and a listing describes them well enough.
	for listed, err := range s.List(ctx, parts[2].Key, "") {
		require.NoError(t, err)
		_, err = s.JoinParts(ctx, "file", []filestore.Object{listed}, nil, nil)
		require.NoError(t, err)
	}
	require.Equal(t, "c", get(t, s, "file"))
}

func (d *faulty) PartLimits() filestore.PartLimits {
	return filestore.TryMultipart(d.Driver).PartLimits()
}

func (d *faulty) JoinParts(ctx context.Context, key string, parts []filestore.Object, opts *filestore.PutOptions, beforeCommit func() error) (filestore.Object, error) {
	if err := d.f.check(ctx, "put", key); err != nil {
		return filestore.Object{}, err
	}
	return filestore.TryMultipart(d.Driver).JoinParts(ctx, key, parts, opts, beforeCommit)
}

// EraseParts leaves the parts to the Store, whose single deletes can be made to fail.
func (d *faulty) EraseParts(context.Context, string) error { return nil }
