package filestore_test

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/nines-go/nines/filestore"
	"github.com/nines-go/nines/filestore/dirstore"
	"github.com/nines-go/nines/filestore/memstore"
)

func TestCopyDeletesOnlyWhenAsked(t *testing.T) {
	ctx, from, to := t.Context(), memstore.Open(), memstore.Open()
	writeAll(t, from, "b", "d/b")
	writeAll(t, to, "a", "c", "d/a", "d/b", "e")
	for _, c := range []struct {
		opts  filestore.CopyOptions
		extra int64
		left  string
	}{
		{filestore.CopyOptions{Delete: true, DryRun: true}, 4, "a c d/a d/b e"},
		{filestore.CopyOptions{}, 4, "a b c d/a d/b e"},
		{filestore.CopyOptions{Delete: true, Prefix: "d/"}, 1, "a b c d/b e"},
		{filestore.CopyOptions{Delete: true}, 3, "b d/b"},
		{filestore.CopyOptions{DryRun: true}, 0, "b d/b"},
	} {
		p, err := filestore.Copy(ctx, from, to, &c.opts)
		require.NoError(t, err)
		require.Equal(t, c.extra, p.Extra)
		keys, err := list(t, to, "", "")
		require.NoError(t, err)
		require.Equal(t, c.left, strings.Join(keys, " "))
	}
}

func TestCopyDeletesNothingWhenUnsafe(t *testing.T) {
	ctx, path, to := t.Context(), t.TempDir(), memstore.Open()
	from := dir(t, path)
	writeAll(t, to, "linked/a", "old name")
	want := contents(t, to)
	refused := func(opts filestore.CopyOptions, why string) {
		t.Helper()
		opts.Delete = true
		_, err := filestore.Copy(ctx, from, to, &opts)
		require.ErrorContains(t, err, why)
		require.Equal(t, want, contents(t, to))
	}
	refused(filestore.CopyOptions{}, "source is empty")
	refused(filestore.CopyOptions{Keys: []string{}}, "Keys")
	writeAll(t, from, "new name")
	require.NoError(t, os.Truncate(filepath.Join(path, "new name"), 1))
	refused(filestore.CopyOptions{}, "kept until no object fails")
	require.NoError(t, os.Symlink(t.TempDir(), filepath.Join(path, "linked")))
	refused(filestore.CopyOptions{Prefix: "l"}, `"linked"`)
}

// lowercased imitates a storage that ignores case.
type lowercased struct{ filestore.Driver }

func (d lowercased) Put(ctx context.Context, key string, r io.Reader, o *filestore.PutOptions) (filestore.Object, error) {
	return d.Driver.Put(ctx, strings.ToLower(key), r, o)
}

func (d lowercased) Stat(ctx context.Context, key string) (filestore.Object, error) {
	return d.Driver.Stat(ctx, strings.ToLower(key))
}

func TestCopyDeletesObstaclesFirst(t *testing.T) {
	from, to := memstore.Open(), dir(t, t.TempDir())
	writeAll(t, from, "Renamed", "was a file/k", "was a folder")
	writeAll(t, to, "renamed", "was a file", "was a folder/k")
	folding := filestore.Wrap(to, func(d filestore.Driver) filestore.Driver { return lowercased{d} })
	_, err := filestore.Copy(t.Context(), from, folding, &filestore.CopyOptions{Delete: true, NoVerify: true})
	require.NoError(t, err)
	for _, key := range []string{"Renamed", "was a file/k", "was a folder"} {
		require.Equal(t, key, read(t, to, strings.ToLower(key)))
	}
}

func TestCopyDeletesNothingBelowAnEmptyPrefix(t *testing.T) {
	from, to := memstore.Open(), memstore.Open()
	writeAll(t, from, "other")
	writeAll(t, to, "unmounted/a")
	_, err := filestore.Copy(t.Context(), from, to, &filestore.CopyOptions{Delete: true, Prefix: "unmounted/"})
	require.ErrorContains(t, err, "source is empty")
	require.Equal(t, "unmounted/a", read(t, to, "unmounted/a"))
}

func TestCopyDeletesNothingFromItsSource(t *testing.T) {
	path := t.TempDir()
	require.NoError(t, os.Mkdir(filepath.Join(path, "in"), 0o700))
	memory := memstore.Open()
	view, err := memory.Sub("in")
	require.NoError(t, err)
	for outer, inner := range map[*filestore.Store]*filestore.Store{
		memory: view, dir(t, path): dir(t, filepath.Join(path, "in")),
	} {
		writeAll(t, outer, "b", "in/a", "in/in")
		for _, pair := range [][2]*filestore.Store{{inner, outer}, {outer, inner}} {
			want := contents(t, outer)
			_, err := filestore.Copy(t.Context(), pair[0], pair[1], &filestore.CopyOptions{Delete: true})
			require.ErrorContains(t, err, "overlap")
			require.Equal(t, want, contents(t, outer))
		}
	}
}

// A moved file looks like an overlap: it has the name, size and time of its old copy.
func TestCopyDeletesTheOldCopyOfAMovedFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		from, to := memstore.Open(), memstore.Open()
		writeAll(t, from, "a")
		writeAll(t, to, "a")
		require.NoError(t, from.Move(t.Context(), "a", "moved/a"))
		_, err := filestore.Copy(t.Context(), from, to, &filestore.CopyOptions{Delete: true})
		require.NoError(t, err)
		require.Equal(t, contents(t, from), contents(t, to))
	})
}

func numbered(prefix string, n int) (keys []string) {
	for i := range n {
		keys = append(keys, prefix+strconv.Itoa(i))
	}
	return keys
}

func TestCopyKeepsTheBackupOfAnUnmountedShare(t *testing.T) {
	for name, c := range map[string]struct {
		files    int
		prefix   string
		stray    []string
		uploads  int  // written to the mount point
		copied   bool // a Copy without Delete has seen the mount point
		recorded bool // Copy has made the backup
	}{
		"stray files":                {files: 30, stray: []string{".keep", "lost+found/1"}},
		"copied stray file":          {files: 30, stray: []string{".keep"}, copied: true},
		"copied uploads":             {files: 30, uploads: 5, copied: true},
		"prefix":                     {files: 30, prefix: "files/", uploads: 2},
		"file in place of a folder":  {files: 30, stray: []string{"files"}},
		"small backup":               {files: 1, stray: []string{".keep"}, copied: true, recorded: true},
		"small backup with a prefix": {files: 2, prefix: "files/", uploads: 1, recorded: true},
		"many copied uploads":        {files: 8, uploads: 8, copied: true, recorded: true},
	} {
		t.Run(name, func(t *testing.T) {
			ctx, share, backup, point := t.Context(), dir(t, t.TempDir()), memstore.Open(), t.TempDir()
			if files := numbered("files/", c.files); c.recorded {
				writeAll(t, share, files...)
				_, err := filestore.Copy(ctx, share, backup, nil)
				require.NoError(t, err)
			} else {
				writeAll(t, backup, files...)
			}
			for _, name := range c.stray {
				require.NoError(t, os.MkdirAll(filepath.Dir(filepath.Join(point, name)), 0o700))
				require.NoError(t, os.WriteFile(filepath.Join(point, name), nil, 0o600))
			}
			if c.uploads > 0 {
				writeAll(t, dir(t, point), numbered("files/new", c.uploads)...)
			}
			source, err := dirstore.Open(ctx, dirstore.Config{Dir: point, ReadOnly: true})
			require.NoError(t, err)
			defer source.Close()
			if c.copied {
				_, err = filestore.Copy(ctx, source, backup, nil)
				require.NoError(t, err)
			}
			want, opts := contents(t, backup), &filestore.CopyOptions{Delete: true, Prefix: c.prefix}
			for _, opts.DryRun = range []bool{true, false, false} {
				_, err = filestore.Copy(ctx, source, backup, opts)
				require.ErrorContains(t, err, "DeleteMost")
				require.Equal(t, want, contents(t, backup))
			}
			opts.DeleteMost = true
			_, err = filestore.Copy(ctx, source, backup, opts)
			require.NoError(t, err)
			require.Equal(t, contents(t, source), contents(t, backup))
		})
	}
}

func TestCopyDeletesManyFilesOfAKnownSource(t *testing.T) {
	ctx, from, to, keys := t.Context(), dir(t, t.TempDir()), memstore.Open(), numbered("", 20)
	writeAll(t, from, keys...)
	for _, deleted := range [][]string{nil, keys[2:]} {
		for _, key := range deleted {
			require.NoError(t, from.Delete(ctx, key))
		}
		_, err := filestore.Copy(ctx, from, to, &filestore.CopyOptions{Delete: true})
		require.NoError(t, err)
		require.Equal(t, contents(t, from), contents(t, to))
	}
}

func TestCopyFollowsAKnownSourceWhoseFilesRotate(t *testing.T) {
	for _, prefix := range []string{"", "exports/"} {
		ctx, from, to := t.Context(), dir(t, t.TempDir()), memstore.Open()
		var old []string
		for _, day := range []string{"monday", "tuesday", "friday"} { // after and before the old keys
			for _, key := range old {
				require.NoError(t, from.Delete(ctx, key))
			}
			old = numbered("exports/"+day, 10)
			writeAll(t, from, old...)
			_, err := filestore.Copy(ctx, from, to, &filestore.CopyOptions{Delete: true, Prefix: prefix})
			require.NoError(t, err)
			require.Equal(t, contents(t, from), contents(t, to))
		}
	}
}

func TestCopyWithDeleteRecordsAMovedSource(t *testing.T) {
	ctx, old, moved, backup := t.Context(), dir(t, t.TempDir()), dir(t, t.TempDir()), memstore.Open()
	opts, keys := &filestore.CopyOptions{Delete: true}, numbered("monday", 10)
	writeAll(t, old, keys...)
	for _, pair := range [][2]*filestore.Store{{old, backup}, {old, moved}, {moved, backup}} {
		_, err := filestore.Copy(ctx, pair[0], pair[1], opts)
		require.NoError(t, err)
	}
	for _, key := range keys[:5] {
		require.NoError(t, moved.Delete(ctx, key))
	}
	_, err := filestore.Copy(ctx, moved, backup, opts)
	require.NoError(t, err)
}
