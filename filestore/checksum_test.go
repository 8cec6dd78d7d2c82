package filestore_test

import (
	"archive/zip"
	"bytes"
	"context"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/filestore"
	"github.com/nines-go/nines/filestore/memstore"
)

func writeAll(t *testing.T, s *filestore.Store, keys ...string) {
	t.Helper()
	for _, key := range keys {
		_, err := s.WriteFile(t.Context(), key, []byte(key), nil)
		require.NoError(t, err)
	}
}

// feigningIfMatch reports IfMatch and ignores it, so that Append rewrites the object.
type feigningIfMatch struct{ filestore.Driver }

func (d feigningIfMatch) Capabilities() filestore.Capabilities {
	c := d.Driver.Capabilities()
	c.IfMatch = true
	return c
}

func (d feigningIfMatch) Put(ctx context.Context, key string, r io.Reader, opts *filestore.PutOptions) (filestore.Object, error) {
	plain := *opts
	plain.IfMatch = ""
	return d.Driver.Put(ctx, key, r, &plain)
}

func TestDamageIsNotSpread(t *testing.T) {
	t.Parallel()
	for _, damaged := range []string{"", "fi", "fill", "file and more"} {
		ctx, path := t.Context(), t.TempDir()
		s, backup := dir(t, path), memstore.Open()
		writeAll(t, s, "file", "good")
		_, err := filestore.Copy(ctx, s, backup, nil)
		require.NoError(t, err)
		require.NoError(t, os.WriteFile(filepath.Join(path, "file"), []byte(damaged), 0o600))

		spread := memstore.Open()
		_, err = spread.WriteFile(ctx, "file", []byte(damaged), nil)
		require.NoError(t, err)
		for _, to := range []*filestore.Store{backup, spread, memstore.Open()} {
			for _, opts := range []*filestore.CopyOptions{nil, {NoVerify: true}, {DryRun: true}} {
				p, err := filestore.Copy(ctx, s, to, opts)
				require.ErrorIs(t, err, filestore.ErrCorrupt)
				require.EqualValues(t, 1, p.Failed)
			}
		}
		require.Equal(t, "file", read(t, backup, "file"))

		_, err = s.Copy(ctx, "file", "good")
		require.ErrorIs(t, err, filestore.ErrCorrupt)
		require.ErrorIs(t, s.Move(ctx, "file", "good"), filestore.ErrCorrupt)
		require.Equal(t, "good", read(t, s, "good"))
		rewriting := filestore.Wrap(s, func(d filestore.Driver) filestore.Driver { return feigningIfMatch{d} })
		for _, s := range []*filestore.Store{s, rewriting} {
			_, err = s.Append(ctx, "file", strings.NewReader("more"), nil)
			require.ErrorIs(t, err, filestore.ErrCorrupt)
		}

		var b bytes.Buffer
		require.ErrorIs(t, s.Zip(ctx, &b, "", nil), filestore.ErrCorrupt)
		z, err := zip.NewReader(bytes.NewReader(b.Bytes()), int64(b.Len()))
		require.NoError(t, err)
		require.Len(t, z.File, 1)

		_, err = filestore.Copy(ctx, backup, s, nil)
		require.NoError(t, err)
		require.Equal(t, "file", read(t, s, "file"))
	}
}

func TestZipFindsDamageWhileReading(t *testing.T) {
	s := memstore.Open()
	fill(t, s, 6)
	s = filestore.Wrap(s, func(d filestore.Driver) filestore.Driver { return damaging{d} })
	require.ErrorIs(t, s.Zip(t.Context(), io.Discard, "", nil), filestore.ErrCorrupt)
}
